"""The group host: serves the groups of the `__consumer_offsets` partitions that this broker leads.

Each partition has a `GroupShard`, which handles what all groups have in common: their records, committed
offsets and expiry. It delegates membership to `ConsumerGroups` (broker-side assignment), `HeartbeatMembers`
(Kafka's KIP-848 clients), `ClassicGroups` (Kafka's classic protocol) and `ShareGroups`, and work queues
to `Queues`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Sequence

from streamkeep_broker.groups import offsets
from streamkeep_broker.groups.classic.groups import ClassicGroups
from streamkeep_broker.groups.classic.requests import Identity
from streamkeep_broker.groups.consumer_groups import ConsumerGroups
from streamkeep_broker.groups.describe import describe_group
from streamkeep_broker.groups.group import GroupKind, Member
from streamkeep_broker.groups.heartbeats.members import HeartbeatMembers, check_sender
from streamkeep_broker.groups.membership import check_name
from streamkeep_broker.groups.orphans import OrphanAborts
from streamkeep_broker.groups.queues.frames import FrameCache
from streamkeep_broker.groups.queues.leader_streams import LeaderStreams
from streamkeep_broker.groups.queues.queues import Queues
from streamkeep_broker.groups.records import Change, from_record
from streamkeep_broker.groups.shares.groups import ShareGroups
from streamkeep_broker.groups.shares.membership import refuse_offsets
from streamkeep_broker.groups.store import GroupEnvironment, GroupStore
from streamkeep_broker.hosting.host import Host
from streamkeep_broker.hosting.store import Record, ShardLog
from streamkeep_broker.replication.hints import leader_hint
from streamkeep_common.errors import GroupLoadingError, StreamkeepError, to_proto
from streamkeep_common.image import ClusterImage
from streamkeep_common.tasks import BackgroundTasks
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from streamkeep_proto.v1.errors_pb2 import NOT_LEADER, Error
from streamkeep_proto.v1.groups_pb2 import CommitFailure, GroupInfo, TopicOffsets

EXPIRY_S = 600.0
"""The interval between scans for expired and surplus groups."""
GROUPS_AT_ONCE = 100
"""The number of groups checked for expired offsets before yielding to the event loop."""
DELETED_PER_SCAN = 1_000
"""The most idle groups that a shard deletes in a scan. It does not yield, so that none can return."""

_logger = logging.getLogger(__name__)


class GroupShard:
    """Holds the groups of one `__consumer_offsets` partition that this broker leads."""

    def __init__(
        self, log: ShardLog, environment: GroupEnvironment, frames: FrameCache, streams: LeaderStreams
    ) -> None:
        self.store = GroupStore(log, on_change=self._changed)
        self._environment = environment
        self._orphans = OrphanAborts(self.store, environment.abort_transaction)
        self.consumers = ConsumerGroups(self.store, self._orphans, environment)
        self.heartbeats = HeartbeatMembers(self.store, self.consumers, environment)
        self.classic = ClassicGroups(self.store, environment)
        self.queues = Queues(self.store, self.consumers, environment, frames, streams)
        self.shares = ShareGroups(self.store, self.consumers, environment)

    def commit(
        self,
        name: str,
        topics: Sequence[TopicOffsets],
        *,
        member_id: str = "",
        member_epoch: int = 0,
        kafka_sender: Identity | None = None,
        is_from_consumer: bool = False,
        validate_only: bool = False,
    ) -> list[CommitFailure]:
        """Commit the valid offsets in `topics` for the group `name`, and return the failures of the others.

        The caller must wait until the write is replicated before it responds. Raises StreamkeepError if the
        client may not commit for the group at all.

        For a commit over the Kafka protocol, pass `kafka_sender` instead of `member_id` and `member_epoch`.
        A work queue accepts neither those nor a commit that `is_from_consumer`. Any other commit resets it.
        """
        group = self.store.existing_or_empty(name)
        refuse_offsets(group)
        if is_from_consumer or kafka_sender is not None:
            self.queues.refuse_commit(name)
        if kafka_sender is not None and kafka_sender.claims_membership:
            member, member_epoch = self.check_kafka_committer(name, kafka_sender), kafka_sender.generation
        else:
            member = offsets.check_committer(group, member_id)
        changes, failures = offsets.commit(
            group,
            member,
            topics,
            image=self._environment.topics.image,
            member_epoch=member_epoch,
            now_ms=self._environment.retention_clock.stamp_ms(),
            negative_deletes=kafka_sender is not None,
            accepts_unowned=kafka_sender is not None,
        )
        return failures if validate_only else self._store_commit(name, topics, changes, failures)

    def _store_commit(
        self, name: str, topics: Sequence[TopicOffsets], changes: list[Change], failures: list[CommitFailure]
    ) -> list[CommitFailure]:
        try:
            self.queues.reset(name, changes)
            self.store.write(changes)
        except StreamkeepError as error:
            return fail_remaining(topics, failures, error)
        return failures

    def check_kafka_committer(self, name: str, sender: Identity) -> Member | None:
        """Check that a Kafka client may commit offsets for the group `name`, or raise StreamkeepError.

        Returns the member if it uses the KIP-848 protocol, so that `offsets.commit` can check that it owns
        each partition. Returns None for the classic protocol, which has no such check.
        """
        group = self.store.existing_or_empty(name)
        if group.members and group.kind is GroupKind.CONSUMER:
            return check_sender(group, sender)
        self.classic.check_commit(name, sender)
        return None

    def describe(self, name: str) -> GroupInfo:
        """Describe a group of any kind. Raises UnknownGroupError if it does not exist."""
        group = self.store.existing(name)
        if group.kind is GroupKind.CLASSIC:
            return self.classic.describe(name)
        now_s = self._environment.clock.monotonic()
        return describe_group(group, self.consumers.presences, self._environment.topics, now_s=now_s)

    # --- Shard ---

    def replay(self, records: Iterable[Record]) -> None:
        self.store.groups.apply([from_record(key, value) for key, value in records])

    def start(self) -> None:
        self.consumers.start()
        self.classic.start()
        self.queues.start()

    async def tick(self) -> None:
        self.consumers.tick()
        self.classic.tick()
        self.shares.tick()
        for group in self.store.groups:
            if group.producers:
                self._orphans.start(group)
        self.queues.tick()

    async def expire(self) -> None:
        self.queues.forget_deletions()
        topics, retention_ms = self._environment.topics, self._environment.offset_retention_ms
        for number, group in enumerate(list(self.store.groups), start=1):
            now_ms = self._environment.retention_clock.expiry_time_ms(retention_ms)
            self.store.write(offsets.expire(group, topics, now_ms=now_ms, retention_ms=retention_ms))
            if number % GROUPS_AT_ONCE == 0:
                await asyncio.sleep(0)
        idle_since_ms = self._environment.retention_clock.expiry_time_ms(retention_ms) - retention_ms
        surplus = offsets.surplus_groups(self.store.groups, topics.image, idle_since_ms=idle_since_ms)
        for group in surplus[:DELETED_PER_SCAN]:
            self.store.write(offsets.delete_group(group))
            _logger.warning("deleted group %s and its offsets, as there are too many idle groups", group.name)

    def stop(self, error: StreamkeepError) -> None:
        self._orphans.stop()
        self.consumers.stop(error)
        self.classic.stop(error)
        self.shares.stop()
        self.queues.stop()

    def _changed(self, change: Change) -> None:
        self.consumers.changed(change)
        self.queues.changed(change)


class GroupHost(Host[GroupShard]):
    """The group host: serves the `__consumer_offsets` partitions that this broker leads."""

    topic = OFFSETS_TOPIC
    loading_error = GroupLoadingError

    def __init__(self, environment: GroupEnvironment) -> None:
        super().__init__(environment.clock, expiry_interval_s=EXPIRY_S)
        self.topics = environment.topics
        self.retention_clock = environment.retention_clock
        self._environment = environment
        self._frames = FrameCache()
        self._tasks = BackgroundTasks("a fetch stream of the idle queues", environment.on_failure)
        self._streams = LeaderStreams(environment, self._tasks)

    def find(self, key: str) -> GroupShard:
        check_name("a group name", key)
        return self._serving(partition_of_group(key), f"group {key}")

    def image_changed(self, image: ClusterImage) -> None:
        """Apply new cluster metadata: rebalance groups whose topics changed, and notify the work queues."""
        if self.topics.update(image):
            for shard in self:
                shard.consumers.topics_changed()
        for shard in self:
            shard.queues.image_changed()

    def stop_queues(self) -> None:
        """Stop the background tasks of all queues and share groups, because the broker is shutting down."""
        for shard in self:
            shard.queues.stop()
            shard.shares.stop()
        self._tasks.cancel()

    def add_leader_hint(self, group: str, error: Error) -> None:
        """If `error` is NOT_LEADER, add the group's host to it, so the client can retry there."""
        topic = self.topics.image.topic(OFFSETS_TOPIC)
        if error.code == NOT_LEADER and topic is not None and topic.partitions:
            hint = leader_hint(self.topics.image, topic.partitions[partition_of_group(group)])
            error.leader.CopyFrom(hint or error.leader)

    def _restore_steps(self, shard: GroupShard) -> Iterable[None]:
        return shard.queues.restore()

    def _create_shard(self, log: ShardLog) -> GroupShard:
        return GroupShard(log, self._environment, self._frames, self._streams)


def fail_remaining(
    topics: Sequence[TopicOffsets], failures: Sequence[CommitFailure], error: StreamkeepError
) -> list[CommitFailure]:
    """Fail a whole offset commit: return `failures`, plus `error` for every other partition."""
    failed, message = {(each.topic_id, each.partition) for each in failures}, to_proto(error)
    remaining = (
        CommitFailure(topic_id=topic.topic_id, partition=item.partition, error=message)
        for topic in topics
        for item in topic.partitions
        if (topic.topic_id, item.partition) not in failed
    )
    return [*failures, *remaining]
