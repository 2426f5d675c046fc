"""A host of groups on a log in memory, with topics and members in the test's hand. Time is that of the
running loop.

What is appended is stored at once, or when the test says so; the next host replays what is stored.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from types import SimpleNamespace

from streamkeep_broker.groups.consumer_groups import ConsumerGroups
from streamkeep_broker.groups.group import Group, Partition
from streamkeep_broker.groups.host import GroupHost, fail_remaining
from streamkeep_broker.groups.records import from_record
from streamkeep_broker.groups.store import AbortTransaction, GroupEnvironment
from streamkeep_broker.groups.topics import Topics
from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_common.errors import NotLeaderError, StreamkeepError
from streamkeep_common.image import MAX_FEATURE_LEVEL, ClusterImage, apply
from streamkeep_common.seams import Clock
from streamkeep_common.topics import partition_of_group
from streamkeep_proto.v1.groups_pb2 import (
    Assignment,
    JoinGroup,
    LeaveGroup,
    LeaveReason,
    MemberHeartbeat,
    MemberResponse,
    OwnedPartitions,
    Subscription,
    TopicPartitions,
)
from streamkeep_proto.v1.metadata_pb2 import (
    BrokerRecord,
    FeatureLevelRecord,
    MetadataRecord,
    PartitionRecord,
    TopicRecord,
    TopicRemovedRecord,
)

GROUP = "delays"
TAKEOVER_S = 3.0

Records = Sequence[tuple[bytes, bytes | None]]


class MemoryLog:
    """An internal topic. With `is_held`, appended records are not stored; with `refusal`, appends fail."""

    def __init__(self) -> None:
        self.batches: list[tuple[int, Records]] = []
        """Partition and records of each."""
        self.stored = 0
        self.is_held = False
        self.refusal: StreamkeepError | None = None
        self._waiting: list[asyncio.Future[int]] = []

    def append(self, partition: int, records: Records) -> asyncio.Future[int]:
        if self.refusal is not None:
            raise self.refusal
        self.batches.append((partition, records))
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._waiting.append(future)
        if not self.is_held:
            self.store()
        return future

    def partition(self, number: int) -> SimpleNamespace:
        """Return the `ShardLog` of one partition."""

        async def confirm() -> None:
            await self.append(number, [])

        return SimpleNamespace(append=partial(self.append, number), confirm=confirm)

    def store(self) -> None:
        """Everybody has all of it."""
        self.stored = len(self.batches)
        waiting, self._waiting = self._waiting, []
        for future in waiting:
            future.set_result(0)

    def fail(self, error: StreamkeepError) -> None:
        """Nobody knows whether what waits is stored."""
        waiting, self._waiting = self._waiting, []
        for future in waiting:
            future.set_exception(error)

    def compact(self) -> None:
        """Of what is stored only the last record of each key stays, where it stands."""
        last = {
            (partition, key): (at, number)
            for at, (partition, records) in enumerate(self.batches[: self.stored])
            for number, (key, _) in enumerate(records)
        }
        for at, (partition, records) in enumerate(self.batches[: self.stored]):
            kept = [each for number, each in enumerate(records) if last[partition, each[0]] == (at, number)]
            self.batches[at] = (partition, kept)

    def lose(self) -> None:
        """The leader is gone, and with it what was not stored."""
        del self.batches[self.stored :]
        self.fail(NotLeaderError("it is gone"))


class HandMember:
    """A member whose every step the test takes. What it hears is in `responses`."""

    peer = "member:1"

    def __init__(self, world: GroupWorld, member_id: str, join: JoinGroup) -> None:
        self.world = world
        self.member_id = member_id
        self.request = join
        self.responses: list[MemberResponse] = []
        self.ended: StreamkeepError | None = None
        self.is_over = self.is_quiet = False
        self.epoch = 0
        self.owned: list[Partition] = []

    # --- what the host says ---

    def send(self, response: MemberResponse) -> None:
        if self.is_over:
            return
        self.responses.append(response)
        self.world.on_told(self, response)

    def end(self, error: StreamkeepError | None) -> None:
        if not self.is_over:
            self.is_over, self.ended = True, error
            self.world.on_ended(self, error)

    def wait_for_worker(self) -> None:
        pass

    # --- what it does ---

    @property
    def consumers(self) -> ConsumerGroups:
        return self.world.host.find(self.request.group).consumers

    @property
    def assignment(self) -> Assignment | None:
        """The newest one on this stream."""
        told = [each.assignment for each in self.responses if each.HasField("assignment")]
        return told[-1] if told else None

    @property
    def listed(self) -> list[Partition]:
        """What it may read by the newest assignment."""
        newest = self.assignment
        return [] if newest is None else [(t.topic_id, n) for t in newest.topics for n in t.partitions]

    def join(self) -> None:
        """A new stream; comes back if it has an epoch."""
        self.responses, self.is_over, self.ended = [], False, None
        request = JoinGroup()
        request.CopyFrom(self.request)
        request.member_epoch = self.epoch
        request.owned.extend(by_topic(self.owned))
        try:
            self.consumers.join(request, self)
        except StreamkeepError as error:
            self.end(error)
            raise

    def carry_out(self) -> None:
        """Let go of what is not listed any more, take what is new, and say so."""
        newest = self.assignment
        if newest is not None:
            self.epoch, self.owned = newest.member_epoch, self.listed
            owned = OwnedPartitions(assignment=newest.number, topics=by_topic(self.owned))
            self.consumers.owns(self.request.group, self.member_id, owned)

    def beat(self, number: int = 1, processing_ms: int = 0) -> None:
        self.consumers.renew_session(self.request.group, self.member_id)
        beat = MemberHeartbeat(number=number, processing_ms=processing_ms)
        self.consumers.heartbeat(self.request.group, self.member_id, beat)

    def disconnect(self) -> None:
        self.is_over = True
        self.consumers.disconnected(self.request.group, self.member_id, self)

    def leave(
        self, reason: LeaveReason.ValueType = LeaveReason.CLOSED_BY_PROGRAM, *, keeps_place: bool = False
    ) -> None:
        self.consumers.leave(
            self.request.group, self.member_id, LeaveGroup(reason=reason, keeps_place=keeps_place)
        )


class GroupWorld:
    """One broker that hosts all groups."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.retention_clock = RetentionClock(clock)
        self.log = MemoryLog()
        self.image = _first_image()
        self.members: dict[str, HandMember] = {}
        self.on_told: Callable[[HandMember, MemberResponse], None] = lambda *_: None
        self.on_ended: Callable[[HandMember, StreamkeepError | None], None] = lambda *_: None
        self.abort_transaction: AbortTransaction = lambda *_: asyncio.sleep(0)
        self.has_lease = True
        self.rng = Random(0)
        self.take_over()

    def take_over(self) -> None:
        """A new host, which knows only what is stored."""
        environment = GroupEnvironment(
            topics=Topics(),
            clock=self.clock,
            rng=self.rng,
            retention_clock=self.retention_clock,
            session_timeout_ms=10_000,
            grace_ms=300,
            offset_retention_ms=7 * 86_400_000,
            has_lease=lambda: self.has_lease,
            takeover_s=lambda: TAKEOVER_S,
            abort_transaction=self._abort_transaction,
            peers=None,
            on_failure=None,
        )
        self.host = GroupHost(environment)
        self.host.image_changed(self.image)
        for partition in range(50):
            self.host.elected(partition, self.log.partition(partition))
        for partition, records in self.log.batches[: self.log.stored]:
            self.host.replay(partition, records)
        for partition in range(50):
            self.host.loaded(partition)

    async def _abort_transaction(self, transactional_id: str, incarnation_id: bytes) -> None:
        await self.abort_transaction(transactional_id, incarnation_id)

    def lose_host(self) -> None:
        """Its broker leads no more; what was not stored is lost."""
        self.log.lose()
        self.host.resign_all()

    # --- topics ---

    def set_topic(self, name: str, partitions: int, racks: Sequence[int] = (1, 2, 3)) -> None:
        """A topic with so many partitions from now on. Each has one replica, in turn on these brokers."""
        known, records = self.image.topic(name), []
        if known is None:
            topic_id = name.encode().ljust(16, b".")
            records.append(MetadataRecord(topic=TopicRecord(topic_id=topic_id, name=name)))
        else:
            topic_id = known.topic_id
        for number in range(0 if known is None else len(known.partitions), partitions):
            broker_id = racks[number % len(racks)]
            partition = PartitionRecord(
                topic_id=topic_id,
                partition=number,
                replicas=[broker_id],
                directory_ids=[_directory(broker_id)],
                isr=[broker_id],
                leader=broker_id,
                leader_epoch=1,
                partition_epoch=1,
            )
            records.append(MetadataRecord(partition=partition))
        self._apply(records)

    def is_stored(self, member: HandMember, assignment: Assignment) -> bool:
        """The next host would know that the member may read this."""
        listed = {(topic.topic_id, number) for topic in assignment.topics for number in topic.partitions}
        for _, records in self.log.batches[: self.log.stored]:
            for key, value in records:
                what, record = from_record(key, value)
                if record is None or what.assignment.member_id != member.member_id:
                    continue
                held = {(topic.topic_id, n) for topic in record.assignment.held for n in topic.partitions}
                if listed <= held and record.assignment.member_epoch == assignment.member_epoch:
                    return True
        return not listed

    def drop_topic(self, name: str) -> None:
        topic = self.image.topic(name)
        assert topic is not None
        self._apply([MetadataRecord(topic_removed=TopicRemovedRecord(topic_id=topic.topic_id))])

    def _apply(self, records: Sequence[MetadataRecord]) -> None:
        self.image, _ = apply(self.image, records, self.image.index + 1)
        self.host.image_changed(self.image)

    def name(self, partition: Partition) -> str:
        """topic-number, for people."""
        return f"{partition[0].decode().rstrip('.')}-{partition[1]}"

    # --- groups ---

    def member(
        self,
        member_id: str,
        *topics: str,
        group: str = GROUP,
        pattern: str = "",
        assignor: str = "",
        **join: str,
    ) -> HandMember:
        """Who has not joined yet."""
        subscription = Subscription(topics=topics, pattern=pattern, assignor=assignor)
        request = JoinGroup(group=group, member_id=member_id, subscription=subscription, **join)
        member = self.members[member_id] = HandMember(self, member_id, request)
        return member

    def commit(self, topics, done, **committer) -> None:
        """Commit offsets as a member session does, and call `done` with the failures."""
        shard = self.host.find(GROUP)
        failures = shard.commit(GROUP, topics, **committer)
        shard.store.when_stored(
            partial(done, failures), lambda error: done(fail_remaining(topics, failures, error))
        )

    def group(self, name: str = GROUP) -> Group:
        found = self.host.find(name).store.groups.get(name)
        assert found is not None
        return found


def by_topic(partitions: Sequence[Partition]) -> list[TopicPartitions]:
    topics: dict[bytes, list[int]] = {}
    for topic_id, number in partitions:
        topics.setdefault(topic_id, []).append(number)
    return [TopicPartitions(topic_id=topic_id, partitions=numbers) for topic_id, numbers in topics.items()]


def partition_in_log(group: str = GROUP) -> int:
    return partition_of_group(group)


def _directory(broker_id: int) -> bytes:
    return b"dir" + broker_id.to_bytes(13)


def _first_image() -> ClusterImage:
    """Three brokers, each in a rack of its own: a, b, c."""
    records = [MetadataRecord(feature_level=FeatureLevelRecord(level=MAX_FEATURE_LEVEL))]
    for broker_id, rack in ((1, "a"), (2, "b"), (3, "c")):
        broker = BrokerRecord(
            broker_id=broker_id,
            broker_epoch=1,
            incarnation_id=bytes(16),
            address=f"broker{broker_id}:7201",
            rack=rack,
            directory_ids=[_directory(broker_id)],
            min_feature_level=1,
            max_feature_level=MAX_FEATURE_LEVEL,
        )
        records.append(MetadataRecord(broker=broker))
    image, _ = apply(ClusterImage(), records, 1)
    return image
