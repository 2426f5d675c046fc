"""AdminService, which manages topics and the cluster.

Its replica and broker methods are in `placement`, and its settings and feature methods are in
`settings_and_features`. Errors that affect a whole request, such as NOT_ACTIVE, are returned in the
response's `error` field.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from random import Random
from typing import Any, TypeVar

from streamkeep_common.errors import StreamkeepError, TimedOutError, to_proto
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.loopback import is_on_loopback
from streamkeep_common.methods import (
    ADD_PARTITIONS,
    ADMIN_SERVICE,
    ALTER_MIRRORS,
    ALTER_TOPIC_DEFAULTS,
    ALTER_TOPIC_SETTINGS,
    CREATE_TOPICS,
    DELETE_TOPICS,
    DESCRIBE_CLUSTER,
    DESCRIBE_TOPICS,
    FIND_GROUP_HOSTS,
    FIND_TRANSACTION_HOSTS,
    LIST_TOPICS,
    UPGRADE_FEATURES,
)
from streamkeep_common.seams import CallInfo, Clock, Service, UnaryMethod
from streamkeep_common.seams.network import UnaryHandler
from streamkeep_coordinator.active_tasks import ActiveTasks
from streamkeep_coordinator.consensus import Consensus
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.metadata import Command
from streamkeep_coordinator.metadata.change import alter_topic_defaults, alter_topic_settings
from streamkeep_coordinator.metadata.create import add_partitions, create_topics
from streamkeep_coordinator.metadata.defaults import TopicDefaults
from streamkeep_coordinator.metadata.deletion import delete_topics
from streamkeep_coordinator.metadata.internal_topics import hosting_brokers
from streamkeep_coordinator.metadata.mirrors import alter_mirrors
from streamkeep_coordinator.metadata.upgrade import supported_feature_level, upgrade_features
from streamkeep_coordinator.services.commands import answer
from streamkeep_coordinator.services.describe import (
    Describer,
    broker_infos,
    collect,
    named_topic_info,
    topic_info,
    topic_listing,
    topics_by_name,
)
from streamkeep_coordinator.services.hosts import HostsService
from streamkeep_coordinator.services.placement import PlacementService
from streamkeep_coordinator.services.reads import Reads
from streamkeep_coordinator.services.requests import check_topics
from streamkeep_coordinator.services.settings_and_features import SettingsAndFeaturesService
from streamkeep_coordinator.services.tier import TierService
from streamkeep_proto.v1.coordinator_pb2 import (
    AddPartitionsRequest,
    AddPartitionsResponse,
    AlterMirrorsRequest,
    AlterMirrorsResponse,
    AlterTopicDefaultsRequest,
    AlterTopicDefaultsResponse,
    AlterTopicSettingsRequest,
    AlterTopicSettingsResponse,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DescribeClusterRequest,
    DescribeClusterResponse,
    DescribeTopicsRequest,
    DescribeTopicsResponse,
    ListTopicsRequest,
    ListTopicsResponse,
    NewTopic,
    TopicOutcome,
    UpgradeFeaturesRequest,
    UpgradeFeaturesResponse,
)

TopicsResponse = TypeVar(
    "TopicsResponse",
    CreateTopicsResponse,
    DeleteTopicsResponse,
    AddPartitionsResponse,
    AlterTopicSettingsResponse,
)

PARTITIONS_PER_COMMAND = 1_000
"""The maximum number of partitions (about 100 ms of work) that one command creates on the event loop.

A command that creates more runs on another thread.
"""

DELETION_WAIT_MS = 20_000
"""How long a deletion waits for uploads if the request does not say. Clients give up after 30 s."""
MAX_DELETION_WAIT_MS = 60_000
DELETION_POLL_S = 0.02


class AdminService:
    """Serves the RPCs that manage topics and the cluster, by running each change as a controller command.

    Each outcome includes the metadata log index at which the change takes effect.
    """

    def __init__(
        self,
        controller: Controller,
        consensus: Consensus,
        describer: Describer,
        rng: Random,
        *,
        defaults: TopicDefaults,
        active_tasks: ActiveTasks,
        clock: Clock,
    ) -> None:
        self._clock = clock
        self._controller = controller
        self._active_tasks = active_tasks
        self._consensus = consensus
        self._describer = describer
        self._rng = rng
        self._defaults = defaults
        self._reads = Reads(controller, consensus)

    def service(self) -> Service:
        unary: dict[UnaryMethod[Any, Any], UnaryHandler] = {
            CREATE_TOPICS: self.create_topics,
            DELETE_TOPICS: self.delete_topics,
            ADD_PARTITIONS: self.add_partitions,
            ALTER_TOPIC_SETTINGS: self.alter_topic_settings,
            ALTER_TOPIC_DEFAULTS: self.alter_topic_defaults,
            ALTER_MIRRORS: self.alter_mirrors,
            LIST_TOPICS: self.list_topics,
            DESCRIBE_TOPICS: self.describe_topics,
            DESCRIBE_CLUSTER: self.describe_cluster,
            UPGRADE_FEATURES: self.upgrade_features,
        }
        unary |= PlacementService(self._controller, self._active_tasks).handlers()
        unary |= SettingsAndFeaturesService(self._reads, self._describer, self._defaults).handlers()
        unary |= TierService(self._controller, self._reads).handlers()
        hosts = HostsService(self._controller, self._reads, self._rng, self._defaults)
        unary[FIND_GROUP_HOSTS] = hosts.find_groups
        unary[FIND_TRANSACTION_HOSTS] = hosts.find_transactions
        return Service(ADMIN_SERVICE, unary, {})

    async def create_topics(self, request: CreateTopicsRequest, _info: CallInfo) -> CreateTopicsResponse:
        check_topics([topic.name for topic in request.topics])
        response = CreateTopicsResponse()
        topics: Sequence[NewTopic]
        for topics in [request.topics] if request.validate_only else self._batches(request.topics):
            some = CreateTopicsRequest(topics=topics, validate_only=request.validate_only)
            chosen_ids = [self._rng.randbytes(ID_BYTES) for _ in topics]
            command = partial(create_topics, request=some, chosen_ids=chosen_ids, defaults=self._defaults)
            done = await self._change(
                command,
                CreateTopicsResponse,
                is_done=not request.validate_only,
                is_long=sum(map(self._partitions_of, topics)) > PARTITIONS_PER_COMMAND,
            )
            if done.HasField("error"):
                return done  # a retry recognizes the topics already created by their ids
            response.outcomes.extend(done.outcomes)
        return response

    def _batches(self, topics: Iterable[NewTopic]) -> Iterator[list[NewTopic]]:
        """Split new topics into batches small enough to create on the event loop.

        A topic that exceeds the batch size on its own gets its own batch.
        """
        portion: list[NewTopic] = []
        partitions = 0
        for topic in topics:
            count = self._partitions_of(topic)
            if portion and partitions + count > PARTITIONS_PER_COMMAND:
                yield portion
                portion, partitions = [], 0
            portion.append(topic)
            partitions += count
        if portion:
            yield portion

    def _partitions_of(self, topic: NewTopic) -> int:
        return topic.partitions or self._defaults.partitions

    async def delete_topics(self, request: DeleteTopicsRequest, _info: CallInfo) -> DeleteTopicsResponse:
        check_topics([*request.names, *request.topic_ids])
        command = partial(delete_topics, request=request, now_ms=self._controller.now_ms())
        response = await self._change(command, DeleteTopicsResponse, is_done=not request.validate_only)
        if closed := [each for each in response.outcomes if each.error.code == TimedOutError.code]:
            await self._await_removal(closed, min(request.wait_ms or DELETION_WAIT_MS, MAX_DELETION_WAIT_MS))
        return response

    async def _await_removal(self, closed: Sequence[TopicOutcome], wait_ms: int) -> None:
        """Wait for the last uploads of these topics, and bring their outcomes up to date."""
        ids, end_s = [each.topic_id for each in closed], self._clock.monotonic() + wait_ms / 1_000
        while self._clock.monotonic() < end_s and any(each in self._controller.image.topics for each in ids):
            await self._clock.sleep(DELETION_POLL_S)
        # The image may not be committed yet, but a command's answer is.
        again = DeleteTopicsRequest(topic_ids=dict.fromkeys(ids))
        try:
            done = await self._controller.execute(
                partial(delete_topics, request=again, now_ms=self._controller.now_ms())
            )
        except StreamkeepError:  # The outcomes stand: the next active coordinator ends the deletions.
            return
        errors = {key: each.error for key, each in zip(again.topic_ids, done.answer.outcomes, strict=True)}
        for outcome in closed:
            if errors[outcome.topic_id].code == TimedOutError.code:
                outcome.error.CopyFrom(errors[outcome.topic_id])
            else:
                outcome.ClearField("error")
                outcome.metadata_index = done.index

    async def add_partitions(self, request: AddPartitionsRequest, _info: CallInfo) -> AddPartitionsResponse:
        check_topics([topic.name for topic in request.topics])
        command = partial(add_partitions, request=request)
        total = sum(topic.partitions for topic in request.topics)
        return await self._change(
            command,
            AddPartitionsResponse,
            is_done=not request.validate_only,
            is_long=total > PARTITIONS_PER_COMMAND,
        )

    async def alter_topic_settings(
        self, request: AlterTopicSettingsRequest, _info: CallInfo
    ) -> AlterTopicSettingsResponse:
        check_topics([topic.name for topic in request.topics])
        command = partial(alter_topic_settings, request=request, defaults=self._defaults)
        return await self._change(
            command,
            AlterTopicSettingsResponse,
            is_done=not request.validate_only,
            is_long=len(request.topics) > 1,  # scanning all partitions takes up to 150 ms per topic
        )

    async def alter_topic_defaults(
        self, request: AlterTopicDefaultsRequest, _info: CallInfo
    ) -> AlterTopicDefaultsResponse:
        command = partial(alter_topic_defaults, request=request, defaults=self._defaults)
        try:
            done = await self._controller.execute(command, is_long=True)
        except StreamkeepError as error:
            return AlterTopicDefaultsResponse(error=to_proto(error))
        done.answer.metadata_index = 0 if request.validate_only else done.index
        return done.answer

    async def alter_mirrors(self, request: AlterMirrorsRequest, _info: CallInfo) -> AlterMirrorsResponse:
        check_topics([change.topic_id for change in request.changes])
        topics = (self._controller.image.topics.get(change.topic_id) for change in request.changes)
        is_long = sum(len(topic.partitions) for topic in topics if topic) > PARTITIONS_PER_COMMAND
        try:
            done = await self._controller.execute(partial(alter_mirrors, request=request), is_long=is_long)
        except StreamkeepError as error:
            return AlterMirrorsResponse(error=to_proto(error))
        done.answer.metadata_index = 0 if request.validate_only else done.index
        return done.answer

    async def upgrade_features(
        self, request: UpgradeFeaturesRequest, _info: CallInfo
    ) -> UpgradeFeaturesResponse:
        command = partial(upgrade_features, request=request, defaults=self._defaults)
        return await answer(self._controller, command, UpgradeFeaturesResponse)

    async def list_topics(self, _request: ListTopicsRequest, _info: CallInfo) -> ListTopicsResponse:
        try:
            image, stale = await self._reads.linearizable_or_stale()
        except StreamkeepError as error:
            return ListTopicsResponse(error=to_proto(error))
        listings = (topic_listing(topic) for topic in topics_by_name(image))
        topics = await collect(listings, lambda topic: topic.partitions)
        return ListTopicsResponse(topics=topics, stale=stale)

    async def describe_topics(
        self, request: DescribeTopicsRequest, _info: CallInfo
    ) -> DescribeTopicsResponse:
        check_topics(request.names)
        try:
            image, stale = await self._reads.linearizable_or_stale()
        except StreamkeepError as error:
            return DescribeTopicsResponse(error=to_proto(error))
        described = (named_topic_info(image, name, in_detail=True) for name in request.names)
        if not request.names:
            described = (topic_info(image, topic, in_detail=True) for topic in topics_by_name(image))
        topics = await collect(described, lambda topic: len(topic.partitions))
        return DescribeTopicsResponse(topics=topics, stale=stale)

    async def describe_cluster(
        self, _request: DescribeClusterRequest, _info: CallInfo
    ) -> DescribeClusterResponse:
        _, stale = await self._reads.fresh_or_stale()
        # After a restart, or a restore, the log tells only which brokers were live when it was written.
        unheard = await self._active_tasks.unheard_brokers()
        image = self._controller.image  # it may have changed during the wait
        brokers = broker_infos(image)
        for broker in brokers:
            broker.fenced |= broker.broker_id in unheard
            broker.on_loopback = is_on_loopback(broker.address)
            broker.boot_id = image.brokers[broker.broker_id].boot_id
            broker.version = self._active_tasks.broker_version(broker.broker_id)
            broker.disks.extend(self._active_tasks.broker_disks(broker.broker_id))
            if (mark := image.brokers[broker.broker_id].set_aside) is not None:
                broker.set_aside.CopyFrom(mark)
                broker.hosts_nothing = broker.broker_id not in hosting_brokers(image)
        return DescribeClusterResponse(
            cluster_id=image.cluster_id,
            metadata_index=image.index,
            term=self._consensus.term,
            feature_level=image.feature_level,
            coordinators=self._describer.coordinators(image),
            brokers=brokers,
            topics=len(image.topics),
            partitions=image.partition_count,
            offline_partitions=image.offline_partition_count,
            stale=stale,
            supported_feature_level=supported_feature_level(image),
            cluster_epoch=self._consensus.cluster_epoch,
            doubts=self._active_tasks.doubts,
            set_aside_disabled=image.set_aside_disabled,
        )

    async def _change(
        self,
        command: Command[TopicsResponse],
        response: Callable[..., TopicsResponse],
        *,
        is_done: bool,
        is_long: bool = False,
    ) -> TopicsResponse:
        """Execute a command that changes topics, and return its response.

        `response` builds the reply if the whole command fails. Pass `is_done=False` for a dry run, and
        `is_long=True` to run a slow command on another thread.
        """
        try:
            done = await self._controller.execute(command, is_long=is_long)
        except StreamkeepError as error:
            return response(error=to_proto(error))
        for outcome in done.answer.outcomes if is_done else ():
            if not outcome.HasField("error"):
                outcome.metadata_index = done.index
        return done.answer
