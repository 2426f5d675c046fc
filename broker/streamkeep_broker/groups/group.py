"""The in-memory state of groups: their members, current and target assignments, and committed offsets.

The state is built from `__consumer_offsets` records. `Groups.apply` handles both replayed records and live
changes, so a broker that takes over a group rebuilds exactly the state that the previous broker had.
This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import Enum
from functools import cached_property
from typing import NamedTuple

from streamkeep_broker.groups.consumer_protocol import decode_assignment, decode_subscription
from streamkeep_broker.groups.records import Change, as_columns
from streamkeep_common.errors import InconsistentGroupProtocolError, UnsupportedFeatureError
from streamkeep_common.share_groups import SHARE_PROTOCOL_TYPE
from streamkeep_proto.v1.group_records_pb2 import (
    ClassicMemberRecord,
    ConsumerMemberRecord,
    GroupProducerRecord,
    GroupRecord,
    GroupRecordValue,
    MemberAssignmentRecord,
    OffsetKey,
    OffsetRecord,
    QueueSlot,
)
from streamkeep_proto.v1.groups_pb2 import ConfigSetter
from streamkeep_proto.v1.queues_pb2 import QueueDefinition

Partition = tuple[bytes, int]
"""A topic id and a partition number."""

CONSUMER = "consumer"
"""The protocol type of Kafka's consumers, and of groups whose partitions the broker assigns."""


class GroupKind(Enum):
    """The membership protocol of a group. All members of a group must use the same one.

    The enum values describe each protocol's clients, and appear in error messages.
    """

    CONSUMER = "consumers whose partitions the broker assigns"
    CLASSIC = "clients of Kafka's classic group protocol"
    QUEUE = "the workers of a queue"
    SHARE = "Kafka's share consumers"


class Offset(NamedTuple):
    """A committed offset, with the same fields as OffsetRecord."""

    offset: int
    leader_epoch: int
    metadata: str
    commit_time_ms: int
    is_epoch_zero: bool = False
    mirror_period: int = 0


class Member:
    """A member of a group with broker-side assignment.

    `about` is the metadata with which the member joined, and must not be mutated.
    """

    __slots__ = ("about", "epoch", "held", "member_id", "target")

    def __init__(self, member_id: str, about: ConsumerMemberRecord) -> None:
        self.member_id = member_id
        self.about = about
        self.epoch = 0
        self.held: Mapping[Partition, int] = {}
        """The partitions that the member owns, each with the member epoch in which it was assigned."""
        self.target: frozenset[Partition] = frozenset()
        """The member's target assignment."""

    @property
    def readable(self) -> list[Partition]:
        """The partitions that the member owns and that are not being revoked, sorted. It may read these."""
        return sorted(self.target.intersection(self.held))

    @property
    def releasing(self) -> list[Partition]:
        """The revoked partitions that the member has not released yet, sorted."""
        return sorted(each for each in self.held if each not in self.target)


class ClassicMember:
    """A member of a group that uses Kafka's classic protocol.

    `about` is the member's stored record. Do not mutate it; create a new ClassicMember instead.
    """

    def __init__(self, member_id: str, about: ClassicMemberRecord) -> None:
        self.member_id = member_id
        self.about = about
        self.protocol_names = tuple(each.name for each in about.protocols)
        self.size_bytes = about.ByteSize()

    def metadata(self, protocol_name: str) -> bytes:
        """Return the member's JoinGroup metadata for a protocol, or empty bytes if it does not support it."""
        return next((each.metadata for each in self.about.protocols if each.name == protocol_name), b"")

    @cached_property
    def subscribed(self) -> frozenset[str] | None:
        """The topics that a consumer subscribes to, or None if its metadata is not a subscription."""
        topics = decode_subscription(self.about.protocols[0].metadata)
        return None if topics is None else frozenset(topics)

    @cached_property
    def assigned(self) -> Mapping[str, Sequence[int]]:
        """The partition numbers assigned to the member, by topic name, if it is a consumer."""
        return decode_assignment(self.about.assignment)


class Group:
    """The state of one group, whatever its protocol. A group may consist of committed offsets only."""

    __slots__ = (
        "classic_bytes",
        "classic_members",
        "classic_protocols",
        "holders",
        "instances",
        "members",
        "name",
        "offsets",
        "producers",
        "queue",
        "queue_slots",
        "record",
        "unclaimed",
    )

    def __init__(self, name: str) -> None:
        self.name = name
        self.record = GroupRecord()
        self.members: dict[str, Member] = {}
        self.classic_members: dict[str, ClassicMember] = {}
        self.classic_bytes = 0
        self.classic_protocols: dict[str, int] = {}
        """How many of the classic members support each protocol."""
        self.instances: dict[str, str] = {}
        """Member ids of static members by instance id."""
        self.holders: dict[Partition, str] = {}
        """The id of the member that owns each partition."""
        self.offsets: dict[Partition, Offset] = {}
        self.producers: dict[int, GroupProducerRecord] = {}
        """The transactional producers that commit offsets for the group, by producer id."""
        self.unclaimed: dict[str, MemberAssignmentRecord] = {}
        """Assignments that were replayed before the record of their member, by member id.

        Compaction can leave the records in that order.
        """
        self.queue: QueueDefinition | None = None
        """The definition of the work queue, if the group is one. A queue's members own no partitions."""
        self.queue_slots: dict[int, QueueSlot] = {}

    @property
    def kind(self) -> GroupKind:
        """The membership protocol of the group's current members or, if it is empty, of its last members."""
        if self.queue is not None:
            return GroupKind.QUEUE
        if self.record.HasField("classic"):
            return GroupKind.CLASSIC
        return GroupKind.SHARE if self.record.protocol_type == SHARE_PROTOCOL_TYPE else GroupKind.CONSUMER

    @property
    def is_permanent(self) -> bool:
        """Whether the group is a queue or a share group, which neither expires nor changes its kind."""
        return self.kind in (GroupKind.QUEUE, GroupKind.SHARE)

    @property
    def share_group(self) -> str:
        """The share group whose queue this is, or an empty string."""
        return "" if self.queue is None else self.queue.share_group

    @property
    def member_count(self) -> int:
        """The number of members, whatever their protocol."""
        return len(self.members) + len(self.classic_members)

    def check_kind(self, kind: GroupKind) -> None:
        """Raise InconsistentGroupProtocolError unless a member that uses protocol `kind` may join.

        An empty group can switch to another protocol and keeps its offsets, unless it is permanent.
        """
        if (self.member_count or self.is_permanent) and kind is not self.kind:
            raise InconsistentGroupProtocolError(f"group {self.name} is in use by {self.kind.value}")

    def principal_of(self, member_id: str) -> str:
        """Return the principal that may act as this member, or an empty string if any principal may."""
        member = self.members.get(member_id) or self.classic_members.get(member_id)
        return "" if member is None else member.about.principal

    @property
    def epoch(self) -> int:
        return self.record.group_epoch

    @property
    def is_settled(self) -> bool:
        """Whether the target assignment has been computed for the current group epoch."""
        return self.record.assignment_epoch == self.record.group_epoch

    @property
    def is_stable(self) -> bool:
        """Whether every member owns exactly its target assignment."""
        return self.is_settled and all(
            len(member.held) == len(member.target) and member.target.issuperset(member.held)
            for member in self.members.values()
        )

    @property
    def is_forgotten(self) -> bool:
        """Whether all of the group's records have been deleted, so that it can be dropped from memory."""
        return self.queue is None and not (
            self.member_count
            or self.offsets
            or self.producers
            or self.unclaimed
            or self.queue_slots
            or self.record.ByteSize()
        )

    @property
    def unstable(self) -> dict[Partition, str]:
        """The partitions whose offsets are pending in an open transaction, each with the transactional id."""
        return {
            each: record.transactional_id
            for record in self.producers.values()
            for each in pending_partitions(record)
        }

    def set_producer(self, producer_id: int, record: GroupProducerRecord | None) -> None:
        if record is None:
            self.producers.pop(producer_id, None)
        else:
            self.producers[producer_id] = record

    def hold(self, member: Member, record: MemberAssignmentRecord) -> None:
        """Apply a stored assignment to the member: its epoch, owned partitions and target partitions."""
        self._free(member)
        member.epoch = record.member_epoch
        member.held = {
            (topic.topic_id, number): epoch
            for topic in record.held
            for number, epoch in zip(topic.partitions, topic.since_epochs, strict=True)
        }
        member.target = frozenset(
            (topic.topic_id, number) for topic in record.target for number in topic.partitions
        )
        self.holders.update(dict.fromkeys(member.held, member.member_id))

    def set_assignment(self, member_id: str, record: MemberAssignmentRecord | None) -> None:
        """Set a member's current and target assignments, or clear them if `record` is None."""
        member = self.members.get(member_id)
        if member is not None:
            self.hold(member, record or MemberAssignmentRecord())
        elif record is not None:
            self.unclaimed[member_id] = record
        else:
            self.unclaimed.pop(member_id, None)

    def set_member(self, member_id: str, about: ConsumerMemberRecord | None) -> None:
        """Add or update a member, or remove it if `about` is None."""
        member = self.members.get(member_id)
        if member is not None and self.instances.get(member.about.instance_id) == member_id:
            del self.instances[member.about.instance_id]
        if about is None:
            if member is not None:
                self._free(member)
                del self.members[member_id]
            return
        if member is None:
            member = self.members[member_id] = Member(member_id, about)
            if member_id in self.unclaimed:
                self.hold(member, self.unclaimed.pop(member_id))
        member.about = about
        if about.instance_id:
            self.instances[about.instance_id] = member_id

    def set_classic_member(self, member_id: str, about: ClassicMemberRecord | None) -> None:
        """Add or update a member of a classic group, or remove it if `about` is None."""
        member = self.classic_members.get(member_id)
        if member is not None and self.instances.get(member.about.instance_id) == member_id:
            del self.instances[member.about.instance_id]
        if member is not None:
            self._count_classic(member, -1)
        if about is None:
            self.classic_members.pop(member_id, None)
            return
        member = self.classic_members[member_id] = ClassicMember(member_id, about)
        self._count_classic(member, 1)
        if about.instance_id:
            self.instances[about.instance_id] = member_id

    def _count_classic(self, member: ClassicMember, sign: int) -> None:
        self.classic_bytes += sign * member.size_bytes
        for name in dict.fromkeys(member.protocol_names):
            if count := self.classic_protocols.pop(name, 0) + sign:
                self.classic_protocols[name] = count

    def _free(self, member: Member) -> None:
        for partition in member.held:
            if self.holders.get(partition) == member.member_id:
                del self.holders[partition]


class Groups:
    """All groups of one partition of `__consumer_offsets`."""

    def __init__(self) -> None:
        self._groups: dict[str, Group] = {}
        self.configs: dict[str, Mapping[str, str]] = {}
        """The configs by group name. They are independent of whether the group exists."""
        self.setters: dict[str, list[ConfigSetter]] = {}
        """Who has set the dead-letter configs, for each name in `configs`."""
        self.deleted_queues: dict[str, bytes] = {}
        """The id of the topic that each deleted queue had."""

    def __iter__(self) -> Iterator[Group]:
        return iter(self._groups.values())

    def __len__(self) -> int:
        return len(self._groups)

    def get(self, name: str) -> Group | None:
        return self._groups.get(name)

    def apply(self, changes: Sequence[Change]) -> None:
        """Apply `__consumer_offsets` records to the groups in memory.

        Raises UnsupportedFeatureError for a record type that this broker version does not know.
        """
        beside_groups = {"configs": self._set_configs, "deleted_queue": self._set_deleted_queue}
        for key, value in changes:
            kind = key.WhichOneof("key")
            if kind is None:
                raise UnsupportedFeatureError(
                    "a group record has a type that this broker version does not support"
                )
            name = getattr(key, kind).group
            if kind in beside_groups:
                beside_groups[kind](name, value)
                continue
            group = self._groups.get(name) or Group(name)
            if kind == "offset":
                _set_offset(group, key.offset, None if value is None else value.offset)
            elif kind == "group":
                group.record = GroupRecord() if value is None else value.group
            elif kind == "producer":
                group.set_producer(key.producer.producer_id, None if value is None else value.producer)
            elif kind == "member":
                _set_member(group, key.member.member_id, value)
            elif kind == "queue":
                group.queue = None if value is None else value.queue
            elif kind == "queue_slot":
                _set_queue_slot(group, key.queue_slot.slot, value)
            else:
                group.set_assignment(key.assignment.member_id, None if value is None else value.assignment)
            if group.is_forgotten:
                self._groups.pop(name, None)
            else:
                self._groups[name] = group

    def _set_deleted_queue(self, name: str, value: GroupRecordValue | None) -> None:
        if value is None:
            self.deleted_queues.pop(name, None)
        else:
            self.deleted_queues[name] = value.deleted_queue.topic_id

    def _set_configs(self, name: str, value: GroupRecordValue | None) -> None:
        if value is None:
            self.configs.pop(name, None)
            self.setters.pop(name, None)
        else:
            self.configs[name] = dict(value.configs.values)
            self.setters[name] = list(value.configs.setters)


def assignment_record(
    epoch: int, held: Mapping[Partition, int], target: frozenset[Partition]
) -> MemberAssignmentRecord:
    """Return the stored form of a member's current and target assignments."""
    record = MemberAssignmentRecord(member_epoch=epoch)
    for topic_id, numbers in as_columns(held):
        epochs = [held[topic_id, number] for number in numbers]
        record.held.add(topic_id=topic_id, partitions=numbers, since_epochs=epochs)
    for topic_id, numbers in as_columns(target):
        record.target.add(topic_id=topic_id, partitions=numbers)
    return record


def has_pending(record: GroupProducerRecord) -> bool:
    """Return whether the producer's open transaction includes offsets or work queue jobs of this group."""
    return bool(record.pending) or record.HasField("pending_jobs")


def pending_partitions(record: GroupProducerRecord) -> list[Partition]:
    """Return the partitions for which the producer's transaction has pending offsets."""
    return [(topic.topic_id, item.partition) for topic in record.pending for item in topic.partitions]


def _set_member(group: Group, member_id: str, value: GroupRecordValue | None) -> None:
    if value is None:
        group.set_member(member_id, None)
        group.set_classic_member(member_id, None)
    elif value.HasField("classic_member"):
        group.set_classic_member(member_id, value.classic_member)
    else:
        group.set_member(member_id, value.consumer_member)


def _set_queue_slot(group: Group, slot: int, value: GroupRecordValue | None) -> None:
    if value is None:
        group.queue_slots.pop(slot, None)
    else:
        group.queue_slots[slot] = value.queue_slot


def _set_offset(group: Group, key: OffsetKey, record: OffsetRecord | None) -> None:
    partition = (key.topic_id, key.partition)
    if record is None:
        group.offsets.pop(partition, None)
    else:
        group.offsets[partition] = Offset(
            record.offset,
            record.leader_epoch,
            record.metadata,
            record.commit_time_ms,
            record.is_epoch_zero,
            record.mirror_period,
        )
