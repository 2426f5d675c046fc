"""The messages that describe and alter the SCRAM credentials of users."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import (
    Api,
    Int8,
    Int16,
    Int32,
    message,
)


@message
class UserName:
    name: str


@message
class DescribeUserScramCredentialsRequest:
    users: Sequence[UserName] | None = None


@message
class CredentialInfo:
    mechanism: Int8
    iterations: Int32


@message
class DescribeUserScramCredentialsResult:
    user: str
    error_code: Int16 = 0
    error_message: str | None = None
    credential_infos: Sequence[CredentialInfo] = ()


@message
class DescribeUserScramCredentialsResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    results: Sequence[DescribeUserScramCredentialsResult] = ()


DESCRIBE_USER_SCRAM_CREDENTIALS: Final = Api(
    key=50,
    name="DescribeUserScramCredentials",
    min_version=0,
    max_version=0,
    flexible_since=0,
    request=DescribeUserScramCredentialsRequest,
    response=DescribeUserScramCredentialsResponse,
)


@message
class ScramCredentialDeletion:
    name: str
    mechanism: Int8


@message
class ScramCredentialUpsertion:
    name: str
    mechanism: Int8
    iterations: Int32
    salt: bytes
    salted_password: bytes


@message
class AlterUserScramCredentialsRequest:
    deletions: Sequence[ScramCredentialDeletion] = ()
    upsertions: Sequence[ScramCredentialUpsertion] = ()


@message
class AlterUserScramCredentialsResult:
    user: str
    error_code: Int16 = 0
    error_message: str | None = None


@message
class AlterUserScramCredentialsResponse:
    throttle_time_ms: Int32 = 0
    results: Sequence[AlterUserScramCredentialsResult]


ALTER_USER_SCRAM_CREDENTIALS: Final = Api(
    key=51,
    name="AlterUserScramCredentials",
    min_version=0,
    max_version=0,
    flexible_since=0,
    request=AlterUserScramCredentialsRequest,
    response=AlterUserScramCredentialsResponse,
)
