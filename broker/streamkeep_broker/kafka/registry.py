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
from streamkeep_common.image import KAFKA_TRANSACTIONS_FEATURE_LEVEL

_TRANSACTION_VERSION: Final = "transaction.version"


class VersionHandlers(Handlers):
    """Tells clients which APIs and versions are served."""

    @handles(API_VERSIONS, access=BEFORE_AUTHENTICATION)
    async def api_versions(self, _request: ApiVersionsRequest, call: Call) -> ApiVersionsResponse:
        response, level = ApiVersionsResponse(api_keys=ADVERTISED), self.broker.image().feature_level
        if call.version >= 4:  # Older clients reject a feature whose minimum version is 0.
            response.supported_features = [
                SupportedFeature(name=_TRANSACTION_VERSION, min_version=0, max_version=2)
            ]
        if level >= KAFKA_TRANSACTIONS_FEATURE_LEVEL:
            response.finalized_features_epoch = level
            response.finalized_features = [
                FinalizedFeature(name=_TRANSACTION_VERSION, max_version_level=2, min_version_level=2)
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
    GroupOffsetHandlers,
    RecordHandlers,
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
