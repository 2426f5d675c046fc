"""Lists the APIs that a Kafka listener serves. ApiVersions, the documentation and the tests use this list."""

from __future__ import annotations

from typing import Final

from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.handlers.acls import AclHandlers
from streamkeep_broker.kafka.handlers.configs import ConfigHandlers
from streamkeep_broker.kafka.handlers.consumer_groups import ConsumerGroupHandlers
from streamkeep_broker.kafka.handlers.elections import ElectionHandlers
from streamkeep_broker.kafka.handlers.group_offsets import GroupOffsetHandlers
from streamkeep_broker.kafka.handlers.groups import (
    CoordinatorHandlers,
    GroupAdminHandlers,
    MembershipHandlers,
)
from streamkeep_broker.kafka.handlers.log_dirs import LogDirHandlers
from streamkeep_broker.kafka.handlers.log_offsets import LogOffsetHandlers
from streamkeep_broker.kafka.handlers.metadata import MetadataHandlers
from streamkeep_broker.kafka.handlers.producers import ProducerHandlers
from streamkeep_broker.kafka.handlers.quorum import QuorumHandlers
from streamkeep_broker.kafka.handlers.quotas import QuotaHandlers
from streamkeep_broker.kafka.handlers.reassignments import ReassignmentHandlers
from streamkeep_broker.kafka.handlers.records import RecordHandlers
from streamkeep_broker.kafka.handlers.sasl import SaslHandlers
from streamkeep_broker.kafka.handlers.share_groups import ShareGroupHandlers
from streamkeep_broker.kafka.handlers.share_offsets import ShareOffsetHandlers
from streamkeep_broker.kafka.handlers.share_records import ShareRecordHandlers
from streamkeep_broker.kafka.handlers.topics import TopicHandlers
from streamkeep_broker.kafka.handlers.transactions import TransactionHandlers
from streamkeep_broker.kafka.handlers.users import UserHandlers
from streamkeep_broker.kafka.routes import BEFORE_AUTHENTICATION, Handlers, Route, handles
from streamkeep_broker.kafka.wire.handshake import (
    API_VERSIONS,
    ApiVersion,
    ApiVersionsRequest,
    ApiVersionsResponse,
    FinalizedFeature,
    SupportedFeature,
)
from streamkeep_common.limits import MAX_GROUP_NAME

_FEATURES: Final = {"transaction.version": 2, "share.version": 2}
"""Kafka's features, each with the version that is served."""


class VersionHandlers(Handlers):
    """Tells clients which APIs and versions are served."""

    @handles(API_VERSIONS, access=BEFORE_AUTHENTICATION)
    async def api_versions(self, request: ApiVersionsRequest, call: Call) -> ApiVersionsResponse:
        call.connection.client_software = request.client_software_name[:MAX_GROUP_NAME]
        response = ApiVersionsResponse(api_keys=list(ADVERTISED))
        if call.version >= 4:  # Older clients reject a feature whose minimum version is 0.
            response.supported_features = [
                SupportedFeature(name=name, min_version=0, max_version=version)
                for name, version in _FEATURES.items()
            ]
        response.finalized_features_epoch = self.broker.image().feature_level
        response.finalized_features = [
            FinalizedFeature(name=name, max_version_level=version, min_version_level=version)
            for name, version in _FEATURES.items()
        ]
        return response


FAMILIES: Final[tuple[type[Handlers], ...]] = (
    VersionHandlers,
    SaslHandlers,
    MetadataHandlers,
    CoordinatorHandlers,
    MembershipHandlers,
    GroupAdminHandlers,
    ConsumerGroupHandlers,
    ShareGroupHandlers,
    ShareOffsetHandlers,
    GroupOffsetHandlers,
    RecordHandlers,
    ShareRecordHandlers,
    LogOffsetHandlers,
    ProducerHandlers,
    TransactionHandlers,
    TopicHandlers,
    ConfigHandlers,
    LogDirHandlers,
    AclHandlers,
    UserHandlers,
    QuotaHandlers,
    ReassignmentHandlers,
    ElectionHandlers,
    QuorumHandlers,
)

ROUTES: Final[tuple[Route, ...]] = tuple(
    sorted((route for family in FAMILIES for route in family.routes()), key=lambda route: route.api.key)
)

ADVERTISED: Final[tuple[ApiVersion, ...]] = tuple(
    ApiVersion(api_key=api.key, min_version=api.min_version, max_version=api.max_version)
    for api in (route.api for route in ROUTES)
)


def api_table() -> str:
    """Return the served APIs, with their versions and access rules, as a Markdown table."""
    lines = ["| key | API | versions | needs |", "|---|---|---|---|"]
    for route in ROUTES:
        api, access = route.api, route.access
        versions = "-".join(map(str, sorted({api.min_version, api.max_version})))
        needs = " and ".join(f"`{operation}` on the {resource}" for operation, resource in access.needs)
        rule = f"{needs or 'No permission'}. {access.note}".rstrip()
        lines.append(f"| {api.key} | {api.name} | {versions} | {rule} |")
    return "\n".join(lines) + "\n"
