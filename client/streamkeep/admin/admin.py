"""The base of `streamkeep.Admin`: all its methods but those for tiered storage and mirror links.

Most results are protobuf messages, such as those defined in coordinator.proto and broker.proto. Methods for
several items report an error for each item (`Outcomes`); methods for one item raise it.

If a response is lost because the active coordinator (Kafka's active controller) failed, the change is retried
on the next one. Most changes are idempotent. The client chooses a new topic's id, so a retry recognizes its
own topic. Topics are deleted by id, so a retry spares a new topic of the same name. Settings, partition
counts, feature levels and leadership are set to absolute values. Changes to the cluster's membership, such as
removing a broker, are an exception: the retry can fail because the first attempt succeeded.
"""

from __future__ import annotations

import asyncio
import math
import random
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from types import TracebackType
from typing import Literal, Self, TypeVar, cast

from google.protobuf.message import Message

from streamkeep._cluster.advice import advised_error, raise_advised, with_address_advice
from streamkeep._cluster.broker_choice import host_addresses, preferred_brokers
from streamkeep._cluster.client import BROKER_TIMEOUT_S, Client, client_for
from streamkeep._cluster.cluster_view import TopicView
from streamkeep._cluster.coordinators import Target
from streamkeep._cluster.metadata_cache import TOPICS_AT_A_TIME
from streamkeep._cluster.routing import Asked, Item, ask_hosts, ask_leaders, transaction_host
from streamkeep._program.user_values import offset_of
from streamkeep.admin import queues
from streamkeep.admin.access import AccessDecision, acl_records, log_warnings, stored_acls, user_record
from streamkeep.admin.group_listing import hosted_groups
from streamkeep.admin.hashing import Hashes
from streamkeep.admin.outcomes import Answers, Outcomes, by_partition, change_topics, in_portions, not_deleted
from streamkeep.admin.placement import Reassignment, in_partition_portions, partition_names, reassignments_of
from streamkeep.admin.replicas import (
    ROUND_WAIT_S,
    ROUNDS,
    Comparison,
    VerifiedPartition,
    needs_recheck,
    partitions_to_verify,
    replicas_in,
)
from streamkeep.admin.settings import (
    TOPIC_SETTINGS_AT_A_TIME,
    Settings,
    SettingsArgument,
    setting_texts,
    settings_by_name,
)
from streamkeep.admin.transactions import (
    PARTITIONS_AT_A_TIME,
    OpenTransaction,
    TransactionListing,
    expected_markers,
)
from streamkeep.admin.users import ExportedUsers, ImportedUsers, export_users, import_users
from streamkeep.admin.waits import (
    Poll,
    broker_list,
    sync_problems,
    timed_out,
    topic_since,
    until_clear,
)
from streamkeep.groups.offsets import (
    CommittedOffset,
    commit_offsets,
    committed_offsets_of,
    delete_offsets,
    fetch_offsets,
    partitions_message,
)
from streamkeep.offsets import Isolation, OffsetQuestion, delete_records, describe_producers, list_offsets
from streamkeep.security import Credentials, Tls
from streamkeep.topic_partition import (
    AnyTopicPartition,
    TopicPartition,
    topic_partition_of,
    topic_partitions_of,
)
from streamkeep_common import methods
from streamkeep_common.authorization.validation import (
    MAX_QUOTA_LIMIT,
    check_attempt,
    check_quota_entity,
    check_user_name,
)
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    AuthorizationFailedError,
    ClusterMismatchError,
    InvalidTransactionStateError,
    NoQuorumError,
    StreamkeepError,
    TransactionHostUnavailableError,
    UnavailableError,
    UnknownBrokerError,
    raise_if_error,
)
from streamkeep_common.image.access import (
    QUOTA_LIMITS,
    Acl,
    Quota,
    acl_from_record,
    quota_from_record,
    quota_to_record,
)
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.progress import OnProgress, ProgressDeadline, ignore_progress
from streamkeep_common.queue_pace import parse_rate
from streamkeep_common.queues import PROTOCOL_TYPE as QUEUE_PROTOCOL_TYPE
from streamkeep_common.queues import queue_definition
from streamkeep_common.retry import RetryPolicy, call_with_retries
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import Network, UnaryMethod
from streamkeep_common.topics import OFFSETS_TOPIC, TRANSACTIONS_PARTITIONS, TRANSACTIONS_TOPIC, is_internal
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.authentication_pb2 import WhoAmIRequest, WhoAmIResponse
from streamkeep_proto.v1.authorization_pb2 import (
    AlterAclsRequest,
    AlterQuotaRequest,
    AlterUserRequest,
    CheckAccessRequest,
    ListQuotasRequest,
    ListUsersRequest,
    UserImport,
    UserOutcome,
)
from streamkeep_proto.v1.broker_pb2 import (
    BrokerLoad,
    DeletedRecords,
    DescribeLoadRequest,
    DescribeLogDirsRequest,
    DescribeProducersResponse,
    ListedOffset,
    LogDir,
    LogDirReplica,
)
from streamkeep_proto.v1.coordinator_pb2 import (
    PREFERRED,
    UNCLEAN,
    AddPartitionsRequest,
    AlterSetAsideRequest,
    AlterSetAsideResponse,
    AlterTopicDefaultsRequest,
    AlterTopicDefaultsResponse,
    AlterTopicSettings,
    AlterTopicSettingsRequest,
    CancelPlan,
    CreateTopicsRequest,
    DeleteTopicsRequest,
    DescribeClusterRequest,
    DescribeClusterResponse,
    DescribeFeaturesRequest,
    DescribeFeaturesResponse,
    DescribeTopicSettingsRequest,
    DescribeTopicsRequest,
    DescribeTopicsResponse,
    DrainBrokerRequest,
    DrainBrokerResponse,
    ElectionOutcome,
    ElectLeadersRequest,
    EmptyBrokerPlan,
    ExplicitPlan,
    ListTopicsRequest,
    ListTopicsResponse,
    NewTopic,
    PartitionCount,
    PartitionInfo,
    PartitionTarget,
    ReassignmentOutcome,
    ReassignPartitionsRequest,
    RemoveBrokerRequest,
    ReplicationFactorPlan,
    TopicInfo,
    TopicListing,
    TopicOutcome,
    TopicPartitionName,
    UpgradeFeaturesRequest,
    UpgradeFeaturesResponse,
)
from streamkeep_proto.v1.groups_pb2 import (
    DeleteGroupsRequest,
    DescribeGroupsRequest,
    GroupInfo,
    GroupListing,
    GroupOutcome,
)
from streamkeep_proto.v1.metadata_pb2 import UserRecord
from streamkeep_proto.v1.queues_pb2 import AlterQueueRequest, QueueInfo, QueueRate
from streamkeep_proto.v1.raft_pb2 import (
    AddCoordinatorRequest,
    ChangeQuorumResponse,
    CoordinatorAddress,
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    InitializeClusterRequest,
    InitializeClusterResponse,
    RemoveCoordinatorRequest,
    TransferLeadershipRequest,
)
from streamkeep_proto.v1.settings_pb2 import (
    DescribeProcessSettingsRequest,
)
from streamkeep_proto.v1.transactions_pb2 import (
    ABORTED_BY_OPERATOR,
    TRANSACTION_ONGOING,
    AbortTransactionRequest,
    DescribeTransactionRequest,
    ListTransactionsRequest,
    TransactionInfo,
    WriteMarkersRequest,
    WriteMarkersResponse,
)
from streamkeep_proto.v1.vitals_pb2 import Doubt

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)

D = TypeVar("D", ListTopicsResponse, DescribeTopicsResponse)

_DELETION_ROUND_S = 2.0
"""How long one request waits for the last uploads of the topics that it deletes."""

_logger = get_logger(__name__)

HIGH_WATERMARK = -1


class ClusterAdmin:
    """Manages topics, groups, transactions, replicas, access control and the coordinator quorum.

    `bootstrap` names coordinators ("host:port", comma-separated or as a list), or is a `Client` to share.
    Changes are routed to the active coordinator. Calls are retried for `request_timeout_ms` while no
    coordinator responds. The default is 30000, or a shared client's timeout if that is longer. Use it with
    `async with`, or call `close`.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str] | Client,
        *,
        request_timeout_ms: int | None = None,
        tls: Tls | None = None,
        credentials: Credentials | None = None,
        network: Network | None = None,
        clock: Clock | None = None,
        rng: random.Random | None = None,
    ) -> None:
        self._owns_client = not isinstance(bootstrap, Client)
        if request_timeout_ms is None:
            shared_s = bootstrap.request_timeout_s if isinstance(bootstrap, Client) else 0
            request_timeout_ms = max(30_000, round(shared_s * 1_000))
        self._client = client_for(
            bootstrap,
            tls,
            credentials,
            request_timeout_ms=request_timeout_ms,
            network=network,
            clock=clock,
            rng=rng,
        )
        if self._owns_client:
            self._client.loop.owner = "admin"
        self._timeout_s = request_timeout_ms / 1_000

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections, unless they belong to a shared client."""
        if self._owns_client:
            await self._client.close()

    async def who_am_i(self) -> WhoAmIResponse:
        """Return the `principal` that this client is authenticated as, the `mechanism` used, and the
        `groups` of its token."""
        return await self._client.coordinators.ask(
            Target.ANY_OR_UNJOINED, methods.WHO_AM_I, WhoAmIRequest(), timeout_s=self._timeout_s
        )

    async def _ask(self, target: Target, method: UnaryMethod[Q, R], request: Q) -> R:
        """Send a request to a coordinator. Raises the response's top-level `error`, if any."""
        return await self._client.coordinators.ask(
            target, method, request, timeout_s=self._timeout_s, check=_raise_if_refused
        )

    # --- topics ---

    async def create_topic(
        self,
        name: str,
        *,
        partitions: int = 0,
        replication_factor: int = 0,
        settings: SettingsArgument | None = None,
        prefer_tier: bool = False,
        validate_only: bool = False,
        wait: bool = True,
    ) -> TopicOutcome:
        """Create a topic. A `partitions` or `replication_factor` of 0 selects the cluster's default.

        With `wait`, the topic is ready for use on return. `settings` are topic settings, such as
        `{"retention_ms": "7d"}` or `{"retention_ms": 604_800_000}`. With `prefer_tier`, the topic gets
        `tier=on` if the cluster has a bucket, unless `settings` say otherwise.

        Raises TopicExistsError, InvalidTopicNameError, InvalidPartitionCountError,
        InvalidReplicationFactorError, UnknownSettingError or InvalidSettingError.
        """
        topic = NewTopic(
            name=name,
            partitions=partitions,
            replication_factor=replication_factor,
            settings=setting_texts(settings),
            prefers_tier=prefer_tier,
        )
        outcome = (await self.create_topics([topic], validate_only=validate_only)).outcomes.values_or_raise()[
            name
        ]
        if wait and not validate_only:
            await self._until_served({name: outcome.metadata_index}, self._timeout_s)
        return outcome

    async def create_topics(
        self, topics: Iterable[NewTopic], *, validate_only: bool = False
    ) -> Answers[str, TopicOutcome]:
        """Create several topics with distinct names. Use `wait_until_ready` to wait for their leaders.

        Topics without a `topic_id` are given a random one.
        """

        async def create(some: Sequence[NewTopic]) -> Iterable[TopicOutcome]:
            request = CreateTopicsRequest(topics=some, validate_only=validate_only)
            for topic in request.topics:
                topic.topic_id = topic.topic_id or self._client.rng.randbytes(ID_BYTES)
            return (await self._ask(Target.ACTIVE, methods.CREATE_TOPICS, request)).outcomes

        return await change_topics(list(topics), create)

    async def delete_topic(self, name: str, *, validate_only: bool = False) -> TopicOutcome:
        """Delete a topic and all its records. Raises UnknownTopicError. Brokers free the space in the
        background; see `wait_until_deleted`.

        A topic with `tier=on` first stops taking records, and uploads those that the bucket lacks. If no
        partition finishes within the timeout, this raises TimedOutError, and the deletion goes on."""
        return (await self.delete_topics([name], validate_only=validate_only)).outcomes.values_or_raise()[
            name
        ]

    async def delete_topics(
        self, names: Iterable[str] = (), *, topic_ids: Iterable[bytes] = (), validate_only: bool = False
    ) -> Answers[str | bytes, TopicOutcome]:
        """Delete several topics by name or id. The results list the names first, then the ids. Brokers
        free the space in the background."""

        async def delete(some: Sequence[str | bytes]) -> Iterable[TopicOutcome]:
            found = await self._delete(some, validate_only=True)
            return found if validate_only else await self._delete_found(found)

        asked: list[str | bytes] = [*names, *topic_ids]
        outcomes = await in_portions(asked, delete, not_deleted, at_a_time=TOPICS_AT_A_TIME)
        return Answers(zip(asked, outcomes, strict=True))

    async def _delete_found(self, found: Sequence[TopicOutcome]) -> Sequence[TopicOutcome]:
        """Delete the topics that a lookup has `found`, and return an outcome for each.

        Topics are deleted by id so that a retry is safe. An unknown id counts as already deleted, and a new
        topic with the same name is not affected.
        """
        there = [each for each in found if not each.HasField("error")]
        if there:
            deleted = await self._delete_uploaded([each.topic_id for each in there])
            for before, outcome in zip(there, deleted, strict=True):
                if outcome.error.code != errors_pb2.UNKNOWN_TOPIC:
                    before.CopyFrom(outcome)
        return found

    async def _delete_uploaded(self, topic_ids: Sequence[bytes]) -> list[TopicOutcome]:
        """Delete topics, and ask again for those that are still uploading while any of them advances."""
        deadline, waiting = ProgressDeadline(self._timeout_s, self._client.clock), topic_ids
        outcomes: dict[bytes, TopicOutcome] = {}
        while True:
            latest = dict(zip(waiting, await self._delete(waiting, validate_only=False), strict=True))
            if outcomes and not all(outcomes[key] == each for key, each in latest.items()):
                deadline.advance()  # The error counts the partitions that are left.
            outcomes |= latest
            waiting = [key for key, each in latest.items() if each.error.code == errors_pb2.TIMED_OUT]
            if not waiting or deadline.has_passed:
                return [outcomes[each] for each in topic_ids]

    async def _delete(self, topics: Sequence[str | bytes], *, validate_only: bool) -> Sequence[TopicOutcome]:
        request = DeleteTopicsRequest(
            names=[each for each in topics if not isinstance(each, bytes)],
            topic_ids=[each for each in topics if isinstance(each, bytes)],
            validate_only=validate_only,
            wait_ms=math.ceil(min(self._timeout_s / 2, _DELETION_ROUND_S) * 1_000),
        )
        return (await self._ask(Target.ACTIVE, methods.DELETE_TOPICS, request)).outcomes

    async def add_partitions(
        self, name: str, partitions: int, *, validate_only: bool = False, wait: bool = True
    ) -> TopicOutcome:
        """Increase a topic's partition count to `partitions`. Keys may map to other partitions afterwards.

        Raises UnknownTopicError or InvalidPartitionCountError.
        """
        answers = await self.add_partitions_to_topics({name: partitions}, validate_only=validate_only)
        outcome = answers.outcomes.values_or_raise()[name]
        if wait and not validate_only:
            await self._until_served({name: outcome.metadata_index}, self._timeout_s)
        return outcome

    async def add_partitions_to_topics(
        self, partitions: Mapping[str, int], *, validate_only: bool = False
    ) -> Answers[str, TopicOutcome]:
        """Like `add_partitions`, given the new total for each topic. Does not wait for the new partitions."""

        async def add(some: Sequence[PartitionCount]) -> Iterable[TopicOutcome]:
            request = AddPartitionsRequest(topics=some, validate_only=validate_only)
            return (await self._ask(Target.ACTIVE, methods.ADD_PARTITIONS, request)).outcomes

        counts = [PartitionCount(name=name, partitions=count) for name, count in partitions.items()]
        return await change_topics(counts, add)

    async def alter_topic_settings(
        self,
        name: str,
        *,
        set: SettingsArgument | None = None,  # noqa: A002 - the name of the protocol field
        unset: Iterable[str] = (),
        validate_only: bool = False,
    ) -> TopicOutcome:
        """Set the topic settings in `set`, and reset those in `unset` to their defaults.

        Raises UnknownTopicError, UnknownSettingError or InvalidSettingError.
        """
        change = AlterTopicSettings(name=name, set=setting_texts(set), unset=unset)
        answers = await self.alter_settings_of_topics([change], validate_only=validate_only)
        return answers.outcomes.values_or_raise()[name]

    async def alter_settings_of_topics(
        self, changes: Iterable[AlterTopicSettings], *, validate_only: bool = False
    ) -> Answers[str, TopicOutcome]:
        """Like `alter_topic_settings`, for several distinct topics. Each topic's changes are atomic."""

        async def alter(some: Sequence[AlterTopicSettings]) -> Iterable[TopicOutcome]:
            request = AlterTopicSettingsRequest(topics=some, validate_only=validate_only)
            return (await self._ask(Target.ACTIVE, methods.ALTER_TOPIC_SETTINGS, request)).outcomes

        return await change_topics(list(changes), alter)

    async def alter_topic_defaults(
        self,
        *,
        set: SettingsArgument | None = None,  # noqa: A002 - the name of the protocol field
        unset: Iterable[str] = (),
        validate_only: bool = False,
    ) -> AlterTopicDefaultsResponse:
        """Set the cluster-wide topic defaults in `set`, and remove those in `unset`.

        They apply at once to all topics that do not override them, and so can delete records. With
        `validate_only`, the result's `risks` name those topics first. `describe_topic_settings` without a
        name returns the defaults.

        Raises UnknownSettingError or InvalidSettingError.
        """
        request = AlterTopicDefaultsRequest(set=setting_texts(set), unset=unset, validate_only=validate_only)
        return await self._ask(Target.ACTIVE, methods.ALTER_TOPIC_DEFAULTS, request)

    # --- describing topics, the cluster and log directories ---

    async def list_topics(
        self, *, pattern: str | re.Pattern[str] = "", internal: bool = True
    ) -> list[TopicListing]:
        """List the topics, sorted by name. `pattern` is a regular expression that must match the whole name.

        `internal=False` omits internal topics, whose names begin with two underscores.
        """
        wanted = re.compile(pattern)
        return [
            topic
            for topic in (await self._ask_any(methods.LIST_TOPICS, ListTopicsRequest())).topics
            if (not wanted.pattern or wanted.fullmatch(topic.name))
            and (internal or not is_internal(topic.name))
        ]

    async def _ask_any(self, method: UnaryMethod[Q, D], request: Q) -> D:
        """Send a request to any coordinator, preferring one that is in contact with a quorum. If no such
        coordinator is reachable, log a warning and return a response that may be stale.
        """
        answer = await self._client.coordinators.ask(
            Target.ANY,
            method,
            request,
            timeout_s=self._timeout_s,
            check=_raise_if_refused,
            is_fallback=lambda answer: answer.stale,
        )
        if answer.stale:
            _logger.warning("the reachable coordinators have no quorum: the result may be stale")
        return answer

    async def describe_topic(self, name: str) -> TopicInfo:
        """Return a topic's partitions and settings. Raises UnknownTopicError."""
        (topic,) = await self.describe_topics([name])
        raise_advised(topic.error)
        return topic

    async def describe_topics(self, names: Iterable[str] = ()) -> list[TopicInfo]:
        """Return the partitions and settings of these topics (default: all). Each result has its own
        `error`."""
        wanted = list(names)
        if wanted:
            return await self._describe(wanted)
        described = await self._describe([topic.name for topic in await self.list_topics()])
        return [topic for topic in described if topic.error.code != errors_pb2.UNKNOWN_TOPIC]

    async def _describe(self, names: Sequence[str]) -> list[TopicInfo]:
        """Describe topics in batches that respect the limits on request and response size."""
        described: list[TopicInfo] = []
        for start in range(0, len(names), TOPICS_AT_A_TIME):
            request = DescribeTopicsRequest(names=names[start : start + TOPICS_AT_A_TIME])
            described += (await self._ask_any(methods.DESCRIBE_TOPICS, request)).topics
        return described

    async def describe_cluster(self) -> DescribeClusterResponse:
        """Return the coordinators, the brokers, and the numbers of topics and partitions.

        `stale` is set if no reachable coordinator has a quorum. The result may then be out of date.
        """
        return await self._client.coordinators.ask(
            Target.ANY,
            methods.DESCRIBE_CLUSTER,
            DescribeClusterRequest(),
            timeout_s=self._timeout_s,
            is_fallback=lambda answer: answer.stale,
        )

    async def broker_addresses(self) -> dict[int, str]:
        """Return the address of each broker by id, including fenced brokers."""
        return {each.broker_id: each.address for each in (await self.describe_cluster()).brokers}

    async def describe_log_dirs(self, broker_id: int) -> list[LogDir]:
        """Return the state and contents of a broker's log directories. Raises UnknownBrokerError or
        UnavailableError."""
        return await self._log_dirs(await self._broker_address(broker_id))

    async def describe_broker_load(self, broker_id: int) -> BrokerLoad:
        """Return whether a broker is overloaded, and how far its event loop lags. Raises UnknownBrokerError
        or UnavailableError.
        """
        address = await self._broker_address(broker_id)
        return await self._client.call_broker(address, methods.DESCRIBE_LOAD, DescribeLoadRequest())

    async def _broker_address(self, broker_id: int) -> str:
        address = (await self.broker_addresses()).get(broker_id)
        if address is None:
            raise UnknownBrokerError(f"there is no broker {broker_id}")
        return address

    async def describe_all_log_dirs(self, broker_ids: Iterable[int] = ()) -> Outcomes[int, list[LogDir]]:
        """Return the log directories, or an error, for each of these brokers (default: all)."""
        addresses = await self.broker_addresses()
        return await self._log_dirs_of(sorted(set(broker_ids)) or list(addresses), addresses)

    async def _log_dirs_of(
        self, broker_ids: Sequence[int], addresses: Mapping[int, str]
    ) -> Outcomes[int, list[LogDir]]:
        results = await asyncio.gather(*(self._log_dirs_or_error(each, addresses) for each in broker_ids))
        return Outcomes(dict(zip(broker_ids, results, strict=True)))

    async def _log_dirs_or_error(
        self, broker_id: int, addresses: Mapping[int, str]
    ) -> list[LogDir] | StreamkeepError:
        if broker_id not in addresses:
            return UnknownBrokerError(f"there is no broker {broker_id}")
        try:
            return await self._log_dirs(addresses[broker_id])
        except StreamkeepError as error:
            return error

    async def _log_dirs(self, address: str) -> list[LogDir]:
        answer = await self._client.call_broker(address, methods.DESCRIBE_LOG_DIRS, DescribeLogDirsRequest())
        return list(answer.dirs)

    # --- settings ---

    async def describe_topic_settings(self, name: str = "") -> Settings:
        """Return a topic's settings or, without a name, the defaults that a new topic would get.

        Raises UnknownTopicError.
        """
        request = DescribeTopicSettingsRequest(names=[name] if name else [])
        (topic,) = (await self._ask(Target.ANY, methods.DESCRIBE_TOPIC_SETTINGS, request)).topics
        raise_advised(topic.error)
        return settings_by_name(topic.settings)

    async def describe_settings_of_topics(self, names: Iterable[str]) -> Outcomes[str, Settings]:
        """Return the settings, or an error, for each of these topics."""
        wanted = list(dict.fromkeys(names))
        outcomes: dict[str, Settings | StreamkeepError] = {}
        for start in range(0, len(wanted), TOPIC_SETTINGS_AT_A_TIME):
            request = DescribeTopicSettingsRequest(names=wanted[start : start + TOPIC_SETTINGS_AT_A_TIME])
            for topic in (await self._ask(Target.ANY, methods.DESCRIBE_TOPIC_SETTINGS, request)).topics:
                failure = advised_error(topic.error) if topic.HasField("error") else None
                outcomes[topic.name] = failure or settings_by_name(topic.settings)
        return Outcomes(outcomes)

    async def describe_broker_settings(self, broker_id: int) -> Settings:
        """Return the settings that a broker is running with. They change only when it restarts.

        Raises UnknownBrokerError, or UnavailableError if the broker does not respond.
        """
        return (await self.describe_settings_of_brokers([broker_id])).values_or_raise()[broker_id]

    async def describe_settings_of_brokers(self, broker_ids: Iterable[int] = ()) -> Outcomes[int, Settings]:
        """Like `describe_broker_settings`, for several brokers (default: all)."""
        return await self._of_processes("broker", broker_ids, await self.broker_addresses())

    async def describe_coordinator_settings(self, coordinator_id: int) -> Settings:
        """Return the settings that a coordinator is running with. They change only when it restarts.

        Raises UnavailableError if the coordinator does not exist or does not respond.
        """
        results = await self.describe_settings_of_coordinators([coordinator_id])
        return results.values_or_raise()[coordinator_id]

    async def describe_settings_of_coordinators(
        self, coordinator_ids: Iterable[int] = ()
    ) -> Outcomes[int, Settings]:
        """Like `describe_coordinator_settings`, for several coordinators (default: all)."""
        members = (await self.describe_cluster()).coordinators
        addresses = {each.coordinator_id: each.address for each in members}
        return await self._of_processes("coordinator", coordinator_ids, addresses)

    async def _of_processes(
        self, role: Literal["broker", "coordinator"], ids: Iterable[int], addresses: Mapping[int, str]
    ) -> Outcomes[int, Settings]:
        wanted = sorted(set(ids)) or list(addresses)
        results = await asyncio.gather(*map(partial(self._of_process, role, addresses), wanted))
        return Outcomes(dict(zip(wanted, results, strict=True)))

    async def _of_process(
        self, role: Literal["broker", "coordinator"], addresses: Mapping[int, str], number: int
    ) -> Settings | StreamkeepError:
        if number not in addresses:
            kind = UnknownBrokerError if role == "broker" else UnavailableError
            return kind(f"there is no {role} {number}")
        address = addresses[number]
        request = DescribeProcessSettingsRequest()
        try:
            answer = await self._client.call_broker(address, methods.DESCRIBE_PROCESS_SETTINGS, request)
        except StreamkeepError as error:
            return error
        if (answer.role, answer.id) != (role, number):
            return UnavailableError(
                f"expected {role} {number} at {address}, but found {answer.role} {answer.id}"
            )
        return settings_by_name(answer.settings)

    # --- records ---

    async def list_offsets(
        self,
        questions: Mapping[AnyTopicPartition, OffsetQuestion],
        *,
        isolation: Isolation = "read_uncommitted",
        skip_markers: bool = False,
    ) -> Outcomes[TopicPartition, ListedOffset]:
        """Return the requested offset, or an error, for each partition. `questions` maps each partition to
        "earliest", "latest", "max_timestamp" or an `AtTime`. The offset is -1 if no record matches.

        With `isolation="read_committed"`, "latest" is the last stable offset instead of the high watermark.
        With `skip_markers`, "latest" is the offset after the last record, ignoring trailing transaction
        markers.

        After a leader election, "latest" fails with OffsetNotAvailableError until the new leader has caught
        up with the previous leader's high watermark (KIP-207). It cannot catch up while fewer than
        `min_insync_replicas` replicas are in sync.
        """
        named = {topic_partition_of(each): question for each, question in questions.items()}
        return Outcomes(
            await list_offsets(
                self._client, named, timeout_s=self._timeout_s, isolation=isolation, skip_markers=skip_markers
            )
        )

    async def list_topic_offsets(
        self, topics: Iterable[str], question: OffsetQuestion, *, isolation: Isolation = "read_uncommitted"
    ) -> Outcomes[TopicPartition, ListedOffset]:
        """Like `list_offsets`, for every partition of these topics. Raises UnknownTopicError."""
        names = list(topics)
        described = await self.describe_topics(names) if names else []
        for topic in described:
            raise_advised(topic.error)
        return await self.list_offsets(
            {
                TopicPartition(topic.name, each.partition): question
                for topic in described
                for each in topic.partitions
            },
            isolation=isolation,
        )

    async def delete_records(
        self, before_offsets: Mapping[AnyTopicPartition, int]
    ) -> Outcomes[TopicPartition, DeletedRecords]:
        """Delete the records before an offset in each partition. -1 stands for the current high watermark.

        A partition succeeds once every in-sync replica has the new log start offset on disk, so the deletion
        survives a crash and a change of leader. TimedOutError means that the leader has moved its log start,
        but a replica that could lead next has not stored it yet, as when fewer than min ISR are in sync.
        """
        named = {topic_partition_of(each): offset_of(offset) for each, offset in before_offsets.items()}
        outcomes: dict[TopicPartition, DeletedRecords | StreamkeepError] = dict.fromkeys(
            named, DeletedRecords()
        )
        wanted = await self._with_watermarks(named, outcomes)
        outcomes |= await delete_records(self._client, wanted, timeout_s=self._timeout_s)
        return Outcomes(outcomes)

    async def describe_producers(
        self, topic: str, partition: int, *, open_transactions_only: bool = False
    ) -> DescribeProducersResponse:
        """Return a partition's producers, most recent first, with their last sequence numbers and offsets.

        The result has at most 10,000 producers and omits expired ones (the broker setting
        `producer_expiration_ms`). With `open_transactions_only`, it has only those with an open transaction
        in the partition.

        Raises UnknownTopicError or UnknownPartitionError.
        """
        topic_partition = TopicPartition(topic, partition)
        results = await describe_producers(
            self._client,
            topic_partition,
            timeout_s=self._timeout_s,
            open_transactions_only=open_transactions_only,
        )
        return Outcomes({topic_partition: results}).values_or_raise()[topic_partition]

    async def _with_watermarks(
        self,
        before_offsets: Mapping[TopicPartition, int],
        outcomes: dict[TopicPartition, DeletedRecords | StreamkeepError],
    ) -> dict[TopicPartition, int]:
        """Return `before_offsets` with each -1 replaced by that partition's current high watermark.

        Resolving the offset once keeps a retried deletion from removing newer records. A partition whose
        lookup fails is omitted, and its error is stored in `outcomes`.
        """
        unknown = [each for each, offset in before_offsets.items() if offset == HIGH_WATERMARK]
        results = await self.list_offsets(dict.fromkeys(unknown, "latest"))
        outcomes |= results.failed
        found = {each: offset.offset for each, offset in results.succeeded.items()}
        return {
            each: found.get(each, offset)
            for each, offset in before_offsets.items()
            if each not in results.failed
        }

    # --- groups ---

    async def list_groups(self, *, timeout_ms: int | None = None) -> list[GroupListing]:
        """List all groups that the caller may describe, with their states, sorted by name.

        Raises IncompleteListingError if some may be missing because no broker serves them, after waiting for
        `timeout_ms`, which is the request timeout by default.
        """
        policy = RetryPolicy(budget_ms=round(self._timeout_s * 1_000) if timeout_ms is None else timeout_ms)
        clock, rng = self._client.clock, self._client.rng
        return await call_with_retries(self._list_groups, clock=clock, rng=rng, policy=policy)

    async def _list_groups(self) -> list[GroupListing]:
        cluster = await self.describe_cluster()
        found = await hosted_groups(self._client, host_addresses(cluster.brokers))
        is_degraded = bool(found.failures) or any(each.fenced for each in cluster.brokers)
        if found.missing and (
            found.partitions or await self._may_have_groups(cluster, is_degraded=is_degraded)
        ):
            raise found.incomplete()
        return found.groups

    async def _may_have_groups(self, cluster: DescribeClusterResponse, *, is_degraded: bool) -> bool:
        """Return whether the offsets topic may exist without any host. The first group creates it."""
        visible = await self.list_topics()
        if any(each.name == OFFSETS_TOPIC for each in visible):
            return True
        if not is_degraded:
            return False
        try:
            await self.describe_quorum()
        except AuthorizationFailedError:  # ACLs may hide the topic, and the cluster's counts leave it out.
            return True
        return cluster.partitions > sum(each.partitions for each in visible)

    async def describe_groups(self, groups: Iterable[str]) -> Outcomes[str, GroupInfo]:
        """Return each group's members, their current and target assignments, and which members a rebalance
        is waiting for."""

        async def ask(address: str, names: Sequence[str], call_s: float) -> Sequence[GroupInfo]:
            request = DescribeGroupsRequest(groups=names)
            return (
                await self._client.call_broker(address, methods.DESCRIBE_GROUPS, request, timeout_s=call_s)
            ).groups

        names = _group_names(groups)
        return Outcomes(
            await ask_hosts(self._client, names, ask, timeout_s=self._timeout_s, existing_only=True)
        )

    async def delete_groups(
        self, groups: Iterable[str], *, validate_only: bool = False
    ) -> Outcomes[str, GroupOutcome]:
        """Delete groups and their committed offsets. A group with members fails with GroupNotEmptyError."""

        async def ask(address: str, names: Sequence[str], call_s: float) -> Sequence[GroupOutcome]:
            request = DeleteGroupsRequest(groups=names, validate_only=validate_only)
            return (
                await self._client.call_broker(address, methods.DELETE_GROUPS, request, timeout_s=call_s)
            ).outcomes

        names = _group_names(groups)
        return Outcomes(
            await ask_hosts(self._client, names, ask, timeout_s=self._timeout_s, existing_only=True)
        )

    # --- committed offsets ---

    async def list_group_offsets(
        self, groups: Iterable[str]
    ) -> Outcomes[str, dict[TopicPartition, CommittedOffset]]:
        """Return all committed offsets of each group. A deleted topic is named by its id in hexadecimal."""
        asked = dict.fromkeys(_group_names(groups), ())
        return Outcomes(await fetch_offsets(self._client, asked, timeout_s=self._timeout_s))

    async def alter_group_offsets(
        self,
        group: str,
        offsets: Mapping[AnyTopicPartition, int | CommittedOffset],
        *,
        validate_only: bool = False,
    ) -> Outcomes[TopicPartition, CommittedOffset]:
        """Set a group's committed offsets, creating the group if necessary. Raises GroupNotEmptyError if
        the group has members: stop them first."""
        given = committed_offsets_of(offsets)
        refused = await commit_offsets(
            self._client,
            group,
            given,
            await self._topic_ids(given),
            timeout_s=self._timeout_s,
            validate_only=validate_only,
        )
        return Outcomes({each: refused.get(each, committed) for each, committed in given.items()})

    async def delete_group_offsets(
        self, group: str, topic_partitions: Iterable[tuple[str, int]], *, validate_only: bool = False
    ) -> None:
        """Delete a group's committed offsets for these partitions. Raises GroupSubscribedError, and
        deletes nothing, if a member subscribes to one of the topics."""
        named = topic_partitions_of(topic_partitions)
        message = partitions_message(named, await self._topic_ids(named))
        await delete_offsets(
            self._client, group, message, timeout_s=self._timeout_s, validate_only=validate_only
        )

    async def _topic_ids(self, named: Iterable[TopicPartition]) -> dict[TopicPartition, bytes]:
        """Return the topic id of each partition. Raises UnknownTopicError."""
        partitions = list(named)
        names = dict.fromkeys(each.topic for each in partitions)
        await self._client.metadata.learn(partitions, force=True)  # A restored topic has a new id.
        topics = await self._client.metadata.topics(names, timeout_s=self._timeout_s)
        topic_ids = {}
        for each in partitions:
            topic = topics[each.topic]
            if isinstance(topic, StreamkeepError):
                raise topic
            topic_ids[each] = topic.topic_id
        return topic_ids

    # --- work queues ---

    async def create_queue(
        self,
        queue: str,
        topic: str,
        *,
        order: Literal["key"] | None = None,
        delay_ms: int | None = None,
        dead_letters: str | None = None,
        start: OffsetQuestion = "earliest",
        rate: str | None = None,
    ) -> None:
        """Create a work queue that begins at `start`: "earliest", "latest" or an `AtTime`. The other
        arguments are those of `QueueConsumer`. This does nothing if the queue exists with the same
        definition, and raises InconsistentGroupProtocolError if it exists with a different definition.
        A `rate` is set as by `set_queue_rate`, even if the queue exists.
        """
        definition = queue_definition(queue, topic, order=order, delay_ms=delay_ms, dead_letters=dead_letters)
        limit = None if rate is None else parse_rate(rate)
        found = await self.describe_topic(topic)
        await queues.create_queue(self._client, queue, definition, found, start, rate=limit)

    async def set_queue_rate(self, queue: str, rate: str | None) -> None:
        """Limit how many jobs start across all the queue's workers, retries included, to a rate such as
        "10/s", "500/m" or "1/5s". None removes the limit. Workers may be running.
        """
        request = AlterQueueRequest(queue=queue, rate=QueueRate() if rate is None else parse_rate(rate))
        await queues.alter_queue(self._client, request)

    async def redefine_queue(
        self,
        queue: str,
        *,
        order: Literal["key"] | None = None,
        delay_ms: int | None = None,
        dead_letters: str | None = None,
    ) -> None:
        """Give a queue the definition of a `QueueConsumer` with these arguments, so one that is left out gets
        its default. No job is repeated or skipped. Jobs that are already waiting get no order.

        Raises GroupNotEmptyError if the queue has workers, or dead letters in a topic that it would leave.
        """
        topic = (await self.describe_queue(queue)).definition.topic
        definition = queue_definition(queue, topic, order=order, delay_ms=delay_ms, dead_letters=dead_letters)
        await queues.redefine_queue(self._client, queue, definition, await self.describe_topic(topic))

    async def list_queues(self) -> list[str]:
        """Return the names of all work queues, sorted. Raises IncompleteListingError like `list_groups`."""
        return [each.group for each in await self.list_groups() if each.protocol_type == QUEUE_PROTOCOL_TYPE]

    async def describe_queue(self, queue: str) -> QueueInfo:
        """Return a queue's definition, its record counts and its workers. Raises UnknownGroupError."""
        return await queues.describe_queue(self._client, queue)

    async def pause_queue(self, queue: str) -> None:
        """Stop handing out the queue's jobs to workers. Jobs that workers already hold run to completion."""
        await queues.alter_queue(self._client, AlterQueueRequest(queue=queue, paused=True))

    async def resume_queue(self, queue: str) -> None:
        """Resume handing out the jobs of a queue that an operator or a handler has paused."""
        await queues.alter_queue(self._client, AlterQueueRequest(queue=queue, paused=False))

    async def redrive_queue(self, queue: str, *, until: int | None = None) -> int:
        """Deliver the queue's dead letters (jobs that failed for good) again as new jobs, and return their
        number. `until` is an offset in the dead-letter topic; dead letters at or after it are left out.
        Nothing is written to the queue's topic.
        """
        end = await queues.dead_letter_end(self._client, queue, None if until is None else offset_of(until))
        request = AlterQueueRequest(queue=queue, redrive=end)
        return 0 if end is None else await queues.alter_queue(self._client, request)

    async def discard_dead_letters(self, queue: str, *, until: int | None = None) -> int:
        """Mark the queue's dead letters as handled, without redelivering or deleting them, and return their
        number. If `until` is given, only those below that offset of the dead-letter topic are marked.

        Raises GroupNotEmptyError if workers have not yet taken all dead letters of an earlier
        `redrive_queue`.
        """
        end = await queues.dead_letter_end(self._client, queue, None if until is None else offset_of(until))
        request = AlterQueueRequest(queue=queue, discard=end)
        return 0 if end is None else await queues.alter_queue(self._client, request)

    async def delete_queue(self, queue: str) -> None:
        """Delete a queue's state, but keep its topic and its dead-letter topic. Raises UnknownGroupError, or
        GroupNotEmptyError if it has workers.
        """
        await self.describe_queue(queue)  # Raises if the name belongs to a consumer group.
        if isinstance(outcome := (await self.delete_groups([queue]))[queue], StreamkeepError):
            raise outcome

    # --- transactions ---

    async def list_transactions(self) -> list[TransactionInfo]:
        """List the transactional ids that the caller may describe, sorted, each with its latest transaction.
        Raises if a broker that coordinates transactions is unavailable.
        """
        return (await self._list_with_retries()).transactions

    async def describe_transaction(self, transactional_id: str) -> TransactionInfo:
        """Return a transactional id's producer and the state of its latest transaction. Raises
        UnknownTransactionalIdError.
        """
        host = transaction_host(self._client, transactional_id, existing_only=True)
        request = DescribeTransactionRequest(transactional_id=transactional_id)
        return (await host.call(methods.DESCRIBE_TRANSACTION, request, timeout_s=self._timeout_s)).transaction

    async def abort_transaction(self, transaction: str | TransactionInfo) -> bool:
        """Abort a transaction, given its transactional id or a result of `describe_transaction`. Given such a
        result, the call never aborts a later transaction with the same transactional id. Returns False if the
        transaction is no longer open. The producer of an aborted transaction gets TransactionAbortedError and
        can begin another.
        """
        info = await self.describe_transaction(transaction) if isinstance(transaction, str) else transaction
        if info.record.state != TRANSACTION_ONGOING:
            return False
        request = AbortTransactionRequest(
            transactional_id=info.transactional_id,
            producer_id=info.record.ticket.producer_id,
            producer_epoch=info.record.ticket.producer_epoch,
            reason=ABORTED_BY_OPERATOR,
        )
        host = transaction_host(self._client, info.transactional_id, existing_only=True)
        return (await host.call(methods.ABORT_TRANSACTION, request, timeout_s=self._timeout_s)).aborted

    async def list_open_transactions(
        self, topic_partitions: Iterable[tuple[str, int]]
    ) -> list[OpenTransaction]:
        """List the open transactions in these partitions, including hanging ones, which no transaction
        coordinator will ever end.

        Transactions that begin or end during the call are left out. So are those in mirror topics, because
        they belong to the source cluster.
        """
        before = await self._open_in(topic_partitions_of(topic_partitions))
        described = await self._describe(sorted({each.topic_partition.topic for each in before}))
        mirrors = {topic.name for topic in described if topic.mirror.state in MIRROR_STATES}
        before = [each for each in before if each.topic_partition.topic not in mirrors]
        if not before:
            return []
        listing = await self._list_with_retries()
        known, unlisted = expected_markers(listing.transactions), "" if listing.is_filtered else None
        # Keep only the transactions that were open both before and after the listing. One that began or
        # ended in between could be missing from the listing and be mistaken for a hanging one.
        after = set(await self._open_in(sorted({each.topic_partition for each in before})))
        return [
            each._replace(
                transactional_id=known.get(
                    (each.topic_partition, each.producer_id, each.producer_epoch), unlisted
                )
            )
            for each in before
            if each in after
        ]

    async def abort_hanging_transaction(self, hanging: OpenTransaction) -> None:
        """Write the abort marker for a hanging transaction, which is open in a partition but unknown to every
        transaction host.

        Raises InvalidTransactionStateError if the transaction is not hanging.
        """
        # Aborting any other transaction here is unsafe: it might still commit in its other partitions.
        partition = hanging.topic_partition
        still_open = await self.list_open_transactions([partition])
        if hanging._replace(transactional_id="") in still_open:
            raise AuthorizationFailedError(
                f"checking whether the transaction of producer {hanging.producer_id} hangs needs describe "
                f"access to the cluster and to topic '{TRANSACTIONS_TOPIC}'"
            )
        if hanging._replace(transactional_id=None) not in still_open:
            raise InvalidTransactionStateError(
                f"producer {hanging.producer_id} has no hanging transaction in {partition}",
                advice="Abort an open transaction by its transactional id.",
            )

        async def ask(address: str, asked: list[Asked[None]], call_s: float) -> list[WriteMarkersResponse]:
            request = WriteMarkersRequest(
                producer_id=hanging.producer_id, marker_epoch=hanging.producer_epoch + 1
            )
            request.participants.topics.add(topic_id=asked[0].topic_id, partitions=[partition.partition])
            return [await self._client.call_broker(address, methods.WRITE_MARKERS, request, timeout_s=call_s)]

        Outcomes(
            await ask_leaders(self._client, {partition: None}, ask, timeout_s=self._timeout_s)
        ).values_or_raise()

    async def _list_with_retries(self) -> TransactionListing:
        policy = RetryPolicy(budget_ms=round(self._timeout_s * 1_000))
        clock, rng = self._client.clock, self._client.rng
        return await call_with_retries(self._list_transactions, clock=clock, rng=rng, policy=policy)

    async def _list_transactions(self) -> TransactionListing:
        cluster = await self.describe_cluster()
        (topic,) = await self.describe_topics([TRANSACTIONS_TOPIC])
        # There are no transactions yet, or ACLs hide the topic.
        if topic.error.code == errors_pb2.UNKNOWN_TOPIC:
            return await self._hosted_by_any(host_addresses(cluster.brokers))
        raise_advised(topic.error)
        addresses = {each.broker_id: each.address for each in cluster.brokers}
        led: dict[str, set[int]] = {}
        for each in topic.partitions:
            if each.leader not in addresses:
                raise TransactionHostUnavailableError(f"{TRANSACTIONS_TOPIC}-{each.partition} has no leader")
            led.setdefault(addresses[each.leader], set()).add(each.partition)
        return await self._hosted_by_all(led)

    async def _hosted_by_any(self, addresses: Sequence[str]) -> TransactionListing:
        """List the transactions that the brokers at `addresses` coordinate.

        Raises TransactionHostUnavailableError if the list would be incomplete, because these brokers lead
        only part of the internal transactions topic. If they lead none of it, as before the topic exists, the
        list is empty.
        """
        answers = await asyncio.gather(
            *(
                self._client.call_broker(each, methods.LIST_TRANSACTIONS, ListTransactionsRequest())
                for each in addresses
            )
        )
        for answer in answers:
            raise_if_error(answer.error)
        hosted = sorted(number for answer in answers for number in answer.partitions)
        if hosted and hosted != list(range(TRANSACTIONS_PARTITIONS)):
            raise TransactionHostUnavailableError(
                f"not every partition of {TRANSACTIONS_TOPIC} has one leader: some have none or several, "
                "as during an election; try again"
            )
        led = zip(addresses, answers, strict=True)
        listing = await self._hosted_by_all(
            {address: set(each.partitions) for address, each in led if each.partitions}
        )
        # If brokers lead partitions of the topic although it was reported as unknown, then ACLs hide it and
        # may also hide transactions.
        return listing._replace(is_filtered=bool(hosted))

    async def _hosted_by_all(self, led: dict[str, set[int]]) -> TransactionListing:
        found = await asyncio.gather(*(self._hosted_by(address, numbers) for address, numbers in led.items()))
        listed = (each for hosted in found for each in hosted.transactions)
        is_filtered = any(hosted.is_filtered for hosted in found)
        return TransactionListing(sorted(listed, key=lambda each: each.transactional_id), is_filtered)

    async def _hosted_by(self, address: str, partitions: set[int]) -> TransactionListing:
        found: list[TransactionInfo] = []
        while True:
            request = ListTransactionsRequest(after=found[-1].transactional_id if found else "")
            answer = await self._client.call_broker(address, methods.LIST_TRANSACTIONS, request)
            raise_if_error(answer.error)
            if set(answer.partitions) != partitions:
                raise TransactionHostUnavailableError(
                    f"partitions of {TRANSACTIONS_TOPIC} are changing leaders"
                )
            found += answer.transactions
            if not answer.more:
                return TransactionListing(found, answer.filtered)

    async def _open_in(self, partitions: Sequence[TopicPartition]) -> list[OpenTransaction]:
        found: list[OpenTransaction] = []
        for start in range(0, len(partitions), PARTITIONS_AT_A_TIME):
            asked = partitions[start : start + PARTITIONS_AT_A_TIME]
            answers = await asyncio.gather(
                *(self.describe_producers(*each, open_transactions_only=True) for each in asked)
            )
            found += [
                OpenTransaction(
                    partition,
                    each.producer_id,
                    each.producer_epoch,
                    each.open_transaction.first_offset,
                    each.open_transaction.start_time_ms,
                )
                for partition, answer in zip(asked, answers, strict=True)
                for each in answer.producers
            ]
        return found

    # --- reassignments ---

    async def reassign_partitions(
        self,
        replicas: Mapping[AnyTopicPartition, Sequence[int]],
        *,
        directory_ids: Mapping[AnyTopicPartition, Sequence[bytes]] | None = None,
        rate_bytes: int | None = None,
        validate_only: bool = False,
    ) -> Answers[TopicPartition, ReassignmentOutcome]:
        """Assign each partition to a list of broker ids, with the preferred leader first. Old replicas are
        removed once all new ones are in sync.

        `directory_ids` selects a log directory for each replica; b"" means any. The result has one outcome
        for each partition, with its `error`. It omits partitions that already have these replicas or are
        moving to them. After an automatic retry, that can include moves that this call started.

        `rate_bytes` limits the bytes per second at which each new replica catches up, if it is over 16 MiB
        behind. New writes do not count, and the limit ends with the move. It also replaces
        the rate of a partition that is already moving to these replicas, and 0 removes that.
        """
        targets = [
            PartitionTarget(
                topic=topic_partition[0],
                partition=topic_partition[1],
                replicas=wanted,
                directory_ids=(directory_ids or {}).get(topic_partition, ()),
            )
            for topic_partition, wanted in replicas.items()
        ]

        async def reassign(some: Sequence[PartitionTarget]) -> Iterable[ReassignmentOutcome]:
            plan = ExplicitPlan(partitions=some, rate_bytes=rate_bytes or 0, removes_rate=rate_bytes == 0)
            return await self._reassign(ReassignPartitionsRequest(explicit=plan), validate_only=validate_only)

        return by_partition(
            await in_partition_portions(targets, reassign, ReassignmentOutcome) if targets else ()
        )

    async def empty_broker(
        self, broker_id: int, *, validate_only: bool = False
    ) -> Answers[TopicPartition, ReassignmentOutcome]:
        """Move all replicas off a broker, spreading them over brokers and racks. Call `drain_broker` first,
        which stops new replicas from being placed on the broker but moves none. Unlike `streamctl broker
        drain`, it does not check for room.

        One call moves up to 1000 partitions; repeat it until the result is empty. Raises UnknownBrokerError.
        """
        plan = ReassignPartitionsRequest(empty_broker=EmptyBrokerPlan(broker_id=broker_id))
        return await self._reassign(plan, validate_only=validate_only)

    async def set_replication_factor(
        self, topic: str, replication_factor: int, *, validate_only: bool = False
    ) -> Answers[TopicPartition, ReassignmentOutcome]:
        """Add or remove replicas in each partition of a topic. Leaders do not change.

        One call moves up to 1000 partitions; repeat it until the result is empty. Raises UnknownTopicError or
        InvalidReplicationFactorError.
        """
        plan = ReplicationFactorPlan(topic=topic, replication_factor=replication_factor)
        request = ReassignPartitionsRequest(replication_factor=plan)
        return await self._reassign(request, validate_only=validate_only)

    async def cancel_reassignments(
        self, topic_partitions: Iterable[AnyTopicPartition] = (), *, validate_only: bool = False
    ) -> Answers[TopicPartition, ReassignmentOutcome]:
        """Cancel reassignments and restore the previous replicas.

        If no partition is given, one call cancels up to 1000 reassignments; repeat it until the result is
        empty. A partition that is not being reassigned gets NO_REASSIGNMENT_IN_PROGRESS.
        """

        async def cancel(some: Sequence[TopicPartitionName]) -> Iterable[ReassignmentOutcome]:
            plan = ReassignPartitionsRequest(cancel=CancelPlan(partitions=some))
            return await self._reassign(plan, validate_only=validate_only)

        return by_partition(
            await in_partition_portions(partition_names(topic_partitions), cancel, ReassignmentOutcome)
        )

    async def list_reassignments(self, topics: Iterable[str] = ()) -> list[Reassignment]:
        """List the reassignments in progress for these topics (default: all)."""
        described = await self.describe_topics(topics)
        return [move for topic in described for move in reassignments_of(topic)]

    async def _reassign(
        self, request: ReassignPartitionsRequest, *, validate_only: bool
    ) -> Answers[TopicPartition, ReassignmentOutcome]:
        request.validate_only = validate_only
        return by_partition((await self._ask(Target.ACTIVE, methods.REASSIGN_PARTITIONS, request)).outcomes)

    # --- leaders ---

    async def elect_leaders(
        self,
        topic_partitions: Iterable[AnyTopicPartition] = (),
        *,
        unclean: bool = False,
        validate_only: bool = False,
    ) -> Answers[TopicPartition, ElectionOutcome]:
        """Make the preferred replica the leader of each partition (default: all), if that replica is in sync.

        With `unclean`, elect any live replica for the named partitions that have no leader. Acknowledged
        records that this replica lacks ARE LOST. A partition that needs no change gets ELECTION_NOT_NEEDED.
        """

        async def elect(some: Sequence[TopicPartitionName]) -> Iterable[ElectionOutcome]:
            request = ElectLeadersRequest(
                kind=UNCLEAN if unclean else PREFERRED, partitions=some, validate_only=validate_only
            )
            return (await self._ask(Target.ACTIVE, methods.ELECT_LEADERS, request)).outcomes

        return by_partition(
            await in_partition_portions(partition_names(topic_partitions), elect, ElectionOutcome)
        )

    # --- brokers ---

    async def drain_broker(
        self, broker_id: int, *, draining: bool = True, validate_only: bool = False
    ) -> DrainBrokerResponse:
        """Stop placing new replicas on a broker, or resume with `draining=False`. Existing replicas stay
        until `empty_broker` moves them. Raises UnknownBrokerError."""
        request = DrainBrokerRequest(broker_id=broker_id, draining=draining, validate_only=validate_only)
        return await self._ask(Target.ACTIVE, methods.DRAIN_BROKER, request)

    async def alter_set_aside(
        self,
        *,
        set_aside: Iterable[int] = (),
        take_back: Iterable[int] = (),
        enabled: bool | None = None,
        validate_only: bool = False,
    ) -> AlterSetAsideResponse:
        """Set brokers aside until they are taken back, take brokers back, or switch all of this off or on.

        The other shards of a broker's machine go and return with it, and a machine that is still sick is set
        aside again. `enabled=False` takes all brokers back. Raises UnknownBrokerError, or
        InvalidRequestError unless most machines stay in service.
        """
        request = AlterSetAsideRequest(set_aside=set_aside, take_back=take_back, validate_only=validate_only)
        if enabled is not None:
            request.disabled = not enabled
        return await self._ask(Target.ACTIVE, methods.ALTER_SET_ASIDE, request)

    async def list_doubts(self) -> list[Doubt]:
        """Return the faults of links, disks, names and descriptors for which no broker is set aside, and
        what happens to the replicas of brokers that stay down.

        Only the active coordinator knows them, so this fails while it cannot be reached.
        """
        active = [each.address for each in (await self.describe_cluster()).coordinators if each.active]
        if not active:
            raise NoQuorumError("no coordinator is active")
        request, timeout_s = DescribeClusterRequest(), min(self._timeout_s, BROKER_TIMEOUT_S)
        ask = self._client.coordinators.ask_one
        return list((await ask(active[0], methods.DESCRIBE_CLUSTER, request, timeout_s=timeout_s)).doubts)

    async def remove_broker(self, broker_id: int, *, validate_only: bool = False) -> None:
        """Unregister a broker that is stopped and has no replicas.

        Raises BrokerNotEmptyError or UnknownBrokerError. The latter can also mean that this call removed the
        broker and its first response was lost.
        """
        request = RemoveBrokerRequest(broker_id=broker_id, validate_only=validate_only)
        await self._ask(Target.ACTIVE, methods.REMOVE_BROKER, request)

    # --- replica sizes and verification ---

    async def replica_sizes(
        self, broker_ids: Iterable[int] = ()
    ) -> dict[TopicPartition, dict[int, LogDirReplica]]:
        """Return the size and offsets of each replica, by partition and broker. Brokers that do not
        respond are omitted."""
        sizes: dict[TopicPartition, dict[int, LogDirReplica]] = {}
        for broker_id, dirs in (await self.describe_all_log_dirs(broker_ids)).items():
            for replica in () if isinstance(dirs, StreamkeepError) else replicas_in(dirs):
                topic_partition = TopicPartition(replica.topic, replica.partition)
                sizes.setdefault(topic_partition, {})[broker_id] = replica
        return sizes

    async def verify_replicas(
        self, topics: Iterable[str] = (), *, on_progress: OnProgress | None = None
    ) -> list[VerifiedPartition]:
        """Compare the replicas of each partition of these topics (default: all) by their SHA-256 hashes.

        Each replica compacts independently, so compacted partitions are compared by the latest value of each
        key. Replicas that disagree are checked again a few times, since a reassignment may be in progress. A
        broker may repair a damaged replica between two checks; the result then lists that broker in
        `wrong_before`. Producers and consumers are not interrupted. Raises UnknownTopicError.

        `on_progress` is called with the bytes that the brokers have read, and an estimate of the total.
        """
        names, hashes = list(topics), Hashes(self._client, on_progress or ignore_progress)
        verified: dict[TopicPartition, VerifiedPartition] = {}
        for round_ in range(ROUNDS):
            if round_:
                await self._client.clock.sleep(ROUND_WAIT_S)
            there = {
                TopicPartition(topic.name, partition.partition): (topic, partition)
                for topic in await self.describe_topics(names)
                for partition in partitions_to_verify(topic, is_named=bool(names) and not round_)
            }
            pending = [
                each for name, each in there.items() if not round_ or needs_recheck(verified.get(name))
            ]
            for deleted in verified.keys() - there.keys():
                del verified[deleted]
            if round_ > 1:  # One recheck is usual while leaders change.
                _logger.warning(
                    "replicas do not match yet in %d of the partitions; reading again (round %d of %d)",
                    len(pending),
                    round_ + 1,
                    ROUNDS,
                )
            for topic_partition, result in (await self._verify(pending, hashes)).items():
                earlier = verified.get(topic_partition)
                verified[topic_partition] = result if earlier is None else result.seen_after(earlier)
            if not any(map(needs_recheck, verified.values())):
                break
        return [verified[topic_partition] for topic_partition in sorted(verified)]

    async def _verify(
        self, partitions: Sequence[tuple[TopicInfo, PartitionInfo]], hashes: Hashes
    ) -> dict[TopicPartition, VerifiedPartition]:
        addresses = await self.broker_addresses()
        list_dirs = partial(self._log_dirs_of, addresses=addresses)
        compared = await Comparison(hashes, self._client.clock, list_dirs, addresses).of(partitions)
        return {each.topic_partition: each for each in compared}

    # --- waiting for changes ---

    async def wait_until_ready(self, *names: str, timeout_ms: int | None = None) -> None:
        """Wait until every partition of these topics has a leader that serves requests.

        After `timeout_ms` (default: `request_timeout_ms`), raises TimedOutError with the partitions that are
        not ready and why. Raises UnknownTopicError if a topic does not exist.
        """
        await self._until_served(dict.fromkeys(names, 0), self._wait_s(timeout_ms))

    async def wait_until_in_sync(self, *names: str, timeout_ms: int | None = None) -> None:
        """Wait until every partition of these topics (default: all) has a leader and all replicas in sync.

        After `timeout_ms` (default: `request_timeout_ms`), raises TimedOutError with the partitions and their
        lagging brokers. Raises UnknownTopicError if a topic does not exist.
        """
        await self._until(partial(self._out_of_sync, names), "not all replicas were in sync", timeout_ms)

    async def wait_until_moved(
        self, *topic_partitions: AnyTopicPartition, timeout_ms: int | None = None
    ) -> None:
        """Wait until none of these partitions (default: all) is being reassigned.

        After `timeout_ms` (default: `request_timeout_ms`), raises TimedOutError with the partitions and the
        brokers that are still copying them. The reassignments continue.
        """
        wanted = set(topic_partitions_of(topic_partitions))
        await self._until(partial(self._moving, wanted), "not all partitions were moved", timeout_ms)

    async def wait_until_deleted(self, *names: str, timeout_ms: int | None = None) -> None:
        """Wait until these topics are gone from the metadata and from every live broker. Their disk space is
        then free, except for files that are still being removed.

        Raises TimedOutError after `timeout_ms` (default: `request_timeout_ms`).
        """
        if names:
            await self._until(partial(self._undeleted, names), "not all topics were deleted", timeout_ms)

    async def wait_for_brokers(self, count: int, *, timeout_ms: int | None = None) -> None:
        """Wait until at least `count` brokers are registered and not fenced.

        After `timeout_ms` (default: `request_timeout_ms`), raises TimedOutError with the fenced brokers.
        """
        await self._until(
            partial(self._lacking_brokers, count), f"{count} brokers did not come up", timeout_ms
        )

    def _wait_s(self, timeout_ms: int | None) -> float:
        return self._timeout_s if timeout_ms is None else timeout_ms / 1_000

    async def _until(self, poll: Poll, wanted: str, timeout_ms: int | None) -> None:
        client = self._client
        timeout_s = self._wait_s(timeout_ms)
        await until_clear(poll, wanted=wanted, timeout_s=timeout_s, clock=client.clock, rng=client.rng)

    async def _until_served(self, since: Mapping[str, int], timeout_s: float) -> None:
        """Wait until every partition of the topics in `since` has a leader that serves requests.

        `since` maps each topic to an index in the metadata log, such as that of the topic's creation. Cached
        metadata from before that index is not used. An index of 0 asks for current metadata.
        """
        clock = self._client.clock
        deadline_s = clock.monotonic() + timeout_s
        questions: dict[TopicPartition, OffsetQuestion] = {
            TopicPartition(topic.name, number): "latest"
            for topic in await self._topics_since(since, timeout_s)
            for number in range(len(topic.partitions))
        }
        left_s = max(0.0, deadline_s - clock.monotonic())
        failed = Outcomes(await list_offsets(self._client, questions, timeout_s=left_s)).failed
        for error in failed.values():
            if not error.retriable:
                raise error
        if failed:
            obstacles = [f"{topic_partition}: {error}" for topic_partition, error in failed.items()]
            raise with_address_advice(timed_out("not all partitions were served", timeout_s, obstacles))

    async def _topics_since(self, since: Mapping[str, int], timeout_s: float) -> list[TopicView]:
        """Return the metadata of each topic in `since`, at least as new as the metadata log index given for
        it.

        Older cached metadata is not used, because it may describe a deleted topic of the same name.
        """
        metadata = self._client.metadata
        missing = list(since)
        try:
            async with asyncio.timeout(timeout_s):
                if any(name in metadata.view.topics for name, index in since.items() if not index):
                    await self._refresh(at_once=True)
                is_stale = True
                while True:
                    topics = await metadata.topics(since, timeout_s=timeout_s)
                    found = [topic_since(topics[name], index) for name, index in since.items()]
                    missing = [name for name, topic in zip(since, found, strict=True) if topic is None]
                    if not missing:
                        return [topic for topic in found if topic is not None]
                    await self._refresh(at_once=is_stale)
                    is_stale = False
        except TimeoutError:
            obstacles = [
                f"no coordinator has returned current metadata for topic '{name}'" for name in missing
            ]
            if self._client.coordinators.last_failure is not None:
                obstacles = [str(self._client.coordinators.last_failure)]
            raise timed_out("not all partitions were served", timeout_s, obstacles) from None

    async def _refresh(self, *, at_once: bool) -> None:
        """Refresh the metadata, retrying until a coordinator responds."""
        while (error := await self._client.metadata.refresh(at_once=at_once)) is not None:
            if not error.retriable:
                raise error
            at_once = False

    async def _out_of_sync(self, names: Iterable[str]) -> list[str]:
        topics = await self.describe_topics(names)
        for topic in topics:
            raise_advised(topic.error)
        return [lack for topic in topics for lack in sync_problems(topic)]

    async def _moving(self, wanted: set[TopicPartition]) -> list[str]:
        moves = await self.list_reassignments(sorted({each.topic for each in wanted}))
        return [
            f"{move.topic_partition} waits for {broker_list(set(move.target) - set(move.isr))}"
            for move in moves
            if not wanted or move.topic_partition in wanted
        ]

    async def _undeleted(self, names: Iterable[str]) -> list[str]:
        wanted = set(names)
        known = [
            f"topic '{topic.name}' still exists"
            for topic in await self.describe_topics(sorted(wanted))
            if topic.error.code != errors_pb2.UNKNOWN_TOPIC
        ]
        return known or await self._held(wanted)

    async def _held(self, topics: set[str]) -> list[str]:
        up = [each.broker_id for each in preferred_brokers((await self.describe_cluster()).brokers)]
        obstacles = []
        for broker_id, dirs in (await self.describe_all_log_dirs(up)).items() if up else ():
            if isinstance(dirs, StreamkeepError):
                obstacles.append(f"broker {broker_id} did not list its replicas: {dirs}")
                continue
            held = [each for directory in dirs for each in directory.replicas if each.topic in topics]
            obstacles += [f"broker {broker_id} still holds {each.topic}-{each.partition}" for each in held]
        return obstacles

    async def _lacking_brokers(self, count: int) -> list[str]:
        brokers = (await self.describe_cluster()).brokers
        fenced = [f"broker {each.broker_id} at {each.address} is fenced" for each in brokers if each.fenced]
        up = len(brokers) - len(fenced)
        return [f"{up} of {len(brokers)} registered brokers are up", *fenced] if up < count else []

    # --- the coordinator quorum ---

    async def initialize_cluster(self, members: Iterable[tuple[int, str]]) -> InitializeClusterResponse:
        """Form a new cluster from coordinators with empty data directories, each given as (id, "host:port").

        The request goes to the first bootstrap address that responds, which forwards it to the member with
        the lowest id. The call waits for all members and raises UnavailableError if one stays down. It also
        raises InvalidQuorumChangeError, or ClusterMismatchError if a member already belongs to a cluster. The
        latter can mean that this call succeeded and its response was lost: check with `describe_quorum`.
        """
        request = InitializeClusterRequest(
            members=[
                CoordinatorAddress(coordinator_id=number, address=address) for number, address in members
            ]
        )
        return await call_with_retries(
            partial(self._initialize, request),
            clock=self._client.clock,
            rng=self._client.rng,
            policy=RetryPolicy(budget_ms=round(self._timeout_s * 1_000)),
            retriable=lambda error: isinstance(error, UnavailableError),
        )

    async def _initialize(self, request: InitializeClusterRequest) -> InitializeClusterResponse:
        failure: StreamkeepError | None = None
        for address in self._client.coordinators.bootstrap:
            try:
                return await self._client.coordinators.ask_one(
                    address,
                    methods.INITIALIZE_CLUSTER,
                    request,
                    timeout_s=self._timeout_s,
                    check=_raise_if_refused,
                )
            except UnavailableError as error:
                failure = failure or error
        assert failure is not None, "bootstrap is never empty"
        raise failure

    async def describe_quorum(self) -> DescribeQuorumResponse:
        """Return the members of the quorum, the active coordinator and each member's replication progress.

        Without a quorum, the result is one coordinator's view and `stale` is set. Raises NotInitializedError
        if the coordinators that respond have not joined a cluster yet.
        """
        return await self._client.coordinators.ask(
            Target.ANY_OR_UNJOINED,
            methods.DESCRIBE_QUORUM,
            DescribeQuorumRequest(),
            timeout_s=self._timeout_s,
            check=self._check_described,
            is_fallback=lambda answer: answer.stale,
        )

    def _check_described(self, answer: DescribeQuorumResponse) -> None:
        _raise_if_refused(answer)
        ours = self._client.coordinators.cluster_id
        if ours not in ("", answer.cluster_id):
            raise ClusterMismatchError(
                f"the coordinator that answered belongs to cluster {answer.cluster_id}, not to {ours}; "
                "check the bootstrap addresses"
            )

    async def add_coordinator(self, coordinator_id: int, address: str) -> ChangeQuorumResponse:
        """Add a running coordinator with an empty data directory. It joins as a learner and becomes a voter
        once it has caught up.

        Raises InvalidQuorumChangeError if the change is refused. A retry after a lost response can raise this
        error even though the coordinator was added.
        """
        coordinator = CoordinatorAddress(coordinator_id=coordinator_id, address=address)
        return await self._ask(
            Target.ACTIVE, methods.ADD_COORDINATOR, AddCoordinatorRequest(coordinator=coordinator)
        )

    async def remove_coordinator(self, coordinator_id: int) -> ChangeQuorumResponse:
        """Permanently remove a coordinator from the quorum. If it is active, another one takes over.

        Raises InvalidQuorumChangeError if the change is refused. A retry after a lost response can raise this
        error even though the coordinator was removed.
        """
        request = RemoveCoordinatorRequest(coordinator_id=coordinator_id)
        return await self._ask(Target.ACTIVE, methods.REMOVE_COORDINATOR, request)

    async def transfer_leadership(self, coordinator_id: int = 0) -> ChangeQuorumResponse:
        """Make another voter the active coordinator. 0 selects the voter with the most complete log.

        Raises InvalidQuorumChangeError if the target is not a voter or is unreachable.
        """
        request = TransferLeadershipRequest(coordinator_id=coordinator_id)
        return await self._ask(Target.ACTIVE, methods.TRANSFER_LEADERSHIP, request)

    # --- users ---

    async def create_user(self, name: str, password: str, *, validate_only: bool = False) -> None:
        """Create the principal `User:name`. Only a salted verifier is sent and stored, never the password.
        Raises UserExistsError."""
        request = AlterUserRequest(user=user_record(name, password), create=True, validate_only=validate_only)
        await self._ask(Target.ACTIVE, methods.ALTER_USER, request)

    async def set_password(self, name: str, password: str, *, validate_only: bool = False) -> None:
        """Replace a user's password. Raises UnknownUserError."""
        request = AlterUserRequest(user=user_record(name, password), validate_only=validate_only)
        await self._ask(Target.ACTIVE, methods.ALTER_USER, request)

    async def delete_user(self, name: str, *, validate_only: bool = False) -> bool:
        """Delete a user and return whether it existed. Its clients are rejected from then on. Its quotas and
        the rules that allow it something are removed with it, and those that deny stay."""
        check_user_name(name)
        request = AlterUserRequest(user=UserRecord(name=name), validate_only=validate_only)
        return (await self._ask(Target.ACTIVE, methods.ALTER_USER, request)).existed

    async def list_users(self) -> list[str]:
        """Return the sorted names of the users that have a password."""
        return list((await self._ask(Target.ANY, methods.LIST_USERS, ListUsersRequest())).names)

    async def export_users(self) -> ExportedUsers:
        """Return the users with the verifiers of their passwords, except for super users.

        This needs the operation `export-users` on the cluster, which no role and no rule for `all` allows,
        even if the authorizer is off. Raises AuthorizationFailedError.
        """
        return await export_users(self._client, timeout_s=self._timeout_s)

    async def import_users(
        self, users: Iterable[UserRecord], *, validate_only: bool = False
    ) -> ImportedUsers:
        """Create the `users` of an export, with their passwords. It never changes an existing user or
        creates a super user, so it is safe to repeat.
        """
        wanted = [UserImport(user=each) for each in users]
        outcomes = await import_users(
            self._client, wanted, validate_only=validate_only, timeout_s=self._timeout_s
        )

        def names(outcome: UserOutcome.ValueType) -> list[str]:
            return [name for name, each in outcomes.items() if each == outcome]

        return ImportedUsers(
            created=names(UserOutcome.USER_CREATED),
            unchanged=names(UserOutcome.USER_UNCHANGED),
            kept=names(UserOutcome.USER_KEPT),
            super_users=names(UserOutcome.USER_IS_SUPER),
        )

    # --- ACLs ---

    async def add_acls(self, acls: Iterable[Acl], *, validate_only: bool = False) -> list[Acl]:
        """Add up to 1,000 ACL rules atomically, and return those that are new. They take effect within a
        second. Raises ValueError for a malformed rule, and logs a warning for a likely mistake.
        """
        request = AlterAclsRequest(add=acl_records(acls), validate_only=validate_only)
        response = await self._ask(Target.ACTIVE, methods.ALTER_ACLS, request)
        log_warnings(response.warnings)
        return [acl_from_record(each) for each in response.added]

    async def remove_acls(self, acls: Iterable[Acl], *, validate_only: bool = False) -> list[Acl]:
        """Remove the ACL rules that equal the given ones, and return those that existed."""
        request = AlterAclsRequest(remove=acl_records(acls), validate_only=validate_only)
        response = await self._ask(Target.ACTIVE, methods.ALTER_ACLS, request)
        return [acl_from_record(each) for each in response.removed]

    async def list_acls(self) -> list[Acl]:
        """Return all ACL rules, sorted by principal."""
        return [acl_from_record(each) for each in await stored_acls(self._client, timeout_s=self._timeout_s)]

    async def check_access(
        self,
        principal: str,
        operation: str,
        resource_type: str,
        name: str = "",
        *,
        host: str = "",
        groups: Iterable[str] = (),
    ) -> AccessDecision:
        """Return whether the ACLs allow an operation, and which rule decides. `host` is an IP address;
        without it, only the rules for all hosts apply. The cluster stores no memberships, so the rules
        of a group, such as `Group:oidc:sales`, count only if it is in `groups`."""
        if isinstance(groups, str):
            raise TypeError("groups takes a list of principals, even for a single group")
        groups = list(groups)
        check_attempt(principal, host, operation, resource_type, name, groups=groups)
        request = CheckAccessRequest(
            principal=principal,
            host=host,
            operation=operation,
            resource_type=resource_type,
            name=name,
            groups=groups,
        )
        response = await self._ask(Target.ANY, methods.CHECK_ACCESS, request)
        log_warnings(response.warnings)
        acl = acl_from_record(response.acl) if response.HasField("acl") else None
        return AccessDecision(response.allowed, response.reason, acl)

    # --- quotas ---

    async def set_quota(self, quota: Quota, *, validate_only: bool = False) -> Quota:
        """Set the limits in `quota` that are not None, and leave the other limits unchanged. Returns the
        resulting quota with all its limits.
        """
        limits = [limit for name in QUOTA_LIMITS if (limit := getattr(quota, name)) is not None]
        if not limits or not all(isinstance(each, int) and 1 <= each <= MAX_QUOTA_LIMIT for each in limits):
            raise ValueError(
                f"a quota needs at least one limit, each a whole number from 1 to {MAX_QUOTA_LIMIT}"
            )
        return await self._alter_quota(quota, validate_only=validate_only)

    async def remove_quota(
        self,
        principal: str = "",
        client_id: str = "",
        *,
        limits: Iterable[str] | None = None,
        validate_only: bool = False,
    ) -> Quota:
        """Remove the named `limits` (default: all) from the quota of a principal or client id, and return
        what remains of the quota.
        """
        names = set(QUOTA_LIMITS if limits is None else limits)
        if not names <= set(QUOTA_LIMITS):
            raise ValueError(f"limits takes a list of names from {', '.join(QUOTA_LIMITS)}, not {limits!r}")
        quota = Quota(principal, client_id, **dict.fromkeys(names, 0))
        return await self._alter_quota(quota, validate_only=validate_only)

    async def list_quotas(self) -> list[Quota]:
        """Return all quotas, sorted by principal and client id."""
        response = await self._ask(Target.ANY, methods.LIST_QUOTAS, ListQuotasRequest())
        return [quota_from_record(each) for each in response.quotas]

    async def _alter_quota(self, quota: Quota, *, validate_only: bool) -> Quota:
        check_quota_entity(quota.principal, quota.client_id)
        request = AlterQuotaRequest(quota=quota_to_record(quota), validate_only=validate_only)
        response = await self._ask(Target.ACTIVE, methods.ALTER_QUOTA, request)
        log_warnings(response.warnings)
        return quota_from_record(response.quota)

    # --- features ---

    async def describe_features(self) -> DescribeFeaturesResponse:
        """Return the current feature level, the highest level that all processes support, the levels that
        each process supports, and what each level enables."""
        return await self._ask(Target.ANY, methods.DESCRIBE_FEATURES, DescribeFeaturesRequest())

    async def upgrade_features(
        self, level: int = 0, *, validate_only: bool = False
    ) -> UpgradeFeaturesResponse:
        """Raise the feature level irreversibly. 0 selects the highest level that all processes support.

        Raises UnsupportedFeatureError with the processes that do not support the level, or
        InvalidRequestError if it is below the current one.
        """
        request = UpgradeFeaturesRequest(level=level, validate_only=validate_only)
        return await self._ask(Target.ACTIVE, methods.UPGRADE_FEATURES, request)


def _raise_if_refused(answer: Message) -> None:
    """Raise the top-level `error` that every admin response has, if it is set."""
    raise_if_error(cast(Item, answer).error)


def _group_names(groups: Iterable[str]) -> list[str]:
    """Return the names as a list. Raises TypeError for a single string, which would be split into letters."""
    if isinstance(groups, str):
        raise TypeError(f"groups takes a list of names, such as [{groups!r}]")
    return list(groups)
