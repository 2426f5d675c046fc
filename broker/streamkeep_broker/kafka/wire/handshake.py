"""The messages with which a client sets up a connection: ApiVersions and SASL."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.framing import API_VERSIONS_KEY
from streamkeep_broker.kafka.wire.schema import Api, Int16, Int32, Int64, field, message
from streamkeep_common.limits import KIB


@message
class ApiVersionsRequest:
    client_software_name: str = field(since=3, default="")
    client_software_version: str = field(since=3, default="")


@message
class ApiVersion:
    api_key: Int16
    min_version: Int16
    max_version: Int16


@message
class SupportedFeature:
    name: str
    min_version: Int16
    max_version: Int16


@message
class FinalizedFeature:
    name: str
    max_version_level: Int16
    min_version_level: Int16


@message
class ApiVersionsResponse:
    error_code: Int16 = 0
    api_keys: Sequence[ApiVersion]
    throttle_time_ms: Int32 = field(since=1, default=0)
    supported_features: Sequence[SupportedFeature] = field(since=3, tag=0, default=())
    finalized_features_epoch: Int64 = field(since=3, tag=1, default=-1)
    finalized_features: Sequence[FinalizedFeature] = field(since=3, tag=2, default=())


API_VERSIONS: Final = Api(
    key=API_VERSIONS_KEY,
    name="ApiVersions",
    min_version=0,
    max_version=4,
    flexible_since=3,
    request=ApiVersionsRequest,
    response=ApiVersionsResponse,
    max_request_bytes=64 * KIB,
)


@message
class SaslHandshakeRequest:
    mechanism: str


@message
class SaslHandshakeResponse:
    error_code: Int16 = 0
    mechanisms: Sequence[str]


SASL_HANDSHAKE: Final = Api(
    key=17,
    name="SaslHandshake",
    min_version=0,
    max_version=1,
    request=SaslHandshakeRequest,
    response=SaslHandshakeResponse,
    max_request_bytes=64 * KIB,
)


@message
class SaslAuthenticateRequest:
    auth_bytes: bytes


@message
class SaslAuthenticateResponse:
    error_code: Int16 = 0
    error_message: str | None = None
    auth_bytes: bytes = b""
    session_lifetime_ms: Int64 = field(since=1, default=0)


SASL_AUTHENTICATE: Final = Api(
    key=36,
    name="SaslAuthenticate",
    min_version=0,
    max_version=2,
    flexible_since=2,
    request=SaslAuthenticateRequest,
    response=SaslAuthenticateResponse,
    max_request_bytes=64 * KIB,
)

HANDSHAKE_KEYS: Final = frozenset({API_VERSIONS.key, SASL_HANDSHAKE.key, SASL_AUTHENTICATE.key})
"""The APIs that a client may use before it has authenticated."""
