"""Builds, encodes and decodes the records of `__consumer_offsets`. This module performs no I/O.

A `Change` is one record before serialization: a key with its new value, or with None for a tombstone. The
format is documented in protos/streamkeep_proto/v1/group_records.proto.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import groupby
from operator import itemgetter

from google.protobuf.unknown_fields import UnknownFieldSet

from streamkeep_common.errors import UnsupportedFeatureError
from streamkeep_proto.v1.group_records_pb2 import (
    ClassicMemberRecord,
    ConsumerMemberRecord,
    DeletedQueueRecord,
    GroupConfigsRecord,
    GroupKey,
    GroupProducerKey,
    GroupProducerRecord,
    GroupRecord,
    GroupRecordKey,
    GroupRecordValue,
    MemberAssignmentRecord,
    MemberKey,
    OffsetKey,
    OffsetRecord,
    QueueSlot,
    QueueSlotKey,
)
from streamkeep_proto.v1.groups_pb2 import ConfigSetter
from streamkeep_proto.v1.queues_pb2 import QueueDefinition

Change = tuple[GroupRecordKey, GroupRecordValue | None]


def group_change(group: str, record: GroupRecord | None) -> Change:
    """Return the record that stores a group's own state, such as its epoch, or deletes it if None."""
    value = None if record is None else GroupRecordValue(group=record)
    return GroupRecordKey(group=GroupKey(group=group)), value


def configs_change(group: str, configs: Mapping[str, str], setters: Iterable[ConfigSetter] = ()) -> Change:
    """Return the record that stores the configs for a group name, or deletes them if there are none."""
    value = GroupRecordValue(configs=GroupConfigsRecord(values=configs, setters=setters)) if configs else None
    return GroupRecordKey(configs=GroupKey(group=group)), value


def member_change(group: str, member_id: str, about: ConsumerMemberRecord | None) -> Change:
    """Return the record that stores a member's subscription and settings, or deletes the member if None."""
    value = None if about is None else GroupRecordValue(consumer_member=about)
    return GroupRecordKey(member=MemberKey(group=group, member_id=member_id)), value


def classic_member_change(group: str, member_id: str, record: ClassicMemberRecord | None) -> Change:
    """Return the record that stores a classic group's member, or deletes it if `record` is None."""
    value = None if record is None else GroupRecordValue(classic_member=record)
    return GroupRecordKey(member=MemberKey(group=group, member_id=member_id)), value


def assignment_change(group: str, member_id: str, record: MemberAssignmentRecord | None) -> Change:
    """Return the record that stores a member's current and target assignments, or deletes them if None."""
    value = None if record is None else GroupRecordValue(assignment=record)
    return GroupRecordKey(assignment=MemberKey(group=group, member_id=member_id)), value


def offset_change(group: str, topic_id: bytes, partition: int, record: OffsetRecord | None) -> Change:
    """Return the record that stores a group's committed offset for a partition, or deletes it if None."""
    value = None if record is None else GroupRecordValue(offset=record)
    return GroupRecordKey(offset=OffsetKey(group=group, topic_id=topic_id, partition=partition)), value


def producer_change(group: str, producer_id: int, record: GroupProducerRecord | None) -> Change:
    """Return the record that stores a transactional producer's state in a group, or deletes it if None.

    That state includes the offsets that are pending in the producer's open transaction.
    """
    value = None if record is None else GroupRecordValue(producer=record)
    return GroupRecordKey(producer=GroupProducerKey(group=group, producer_id=producer_id)), value


def queue_change(group: str, definition: QueueDefinition | None) -> Change:
    """Return the record that stores the definition of a work queue, or deletes it if None."""
    value = None if definition is None else GroupRecordValue(queue=definition)
    return GroupRecordKey(queue=GroupKey(group=group)), value


def deleted_queue_change(group: str, topic_id: bytes | None) -> Change:
    """Return the record that remembers the deletion of a queue of this topic, or forgets it if None."""
    value = (
        None if topic_id is None else GroupRecordValue(deleted_queue=DeletedQueueRecord(topic_id=topic_id))
    )
    return GroupRecordKey(deleted_queue=GroupKey(group=group)), value


def queue_slot_change(group: str, slot: int, record: QueueSlot | None) -> Change:
    """Return the write to `__consumer_offsets` that stores one numbered part of a work queue's state.

    `slot` is the part's number. A `record` of None deletes the part.
    """
    value = None if record is None else GroupRecordValue(queue_slot=record)
    return GroupRecordKey(queue_slot=QueueSlotKey(group=group, slot=slot)), value


def to_record(change: Change) -> tuple[bytes, bytes | None]:
    """Serialize a change to a record key and value."""
    key, value = change
    return key.SerializeToString(deterministic=True), None if value is None else value.SerializeToString()


def from_record(key: bytes, value: bytes | None) -> Change:
    """Parse a record. Raises UnsupportedFeatureError if it has fields from a newer broker version."""
    change = GroupRecordKey.FromString(key), None if value is None else GroupRecordValue.FromString(value)
    if change[1] is not None and change[1].HasField("queue"):
        _drop_ignored_fields(change[1].queue)
    for message in change:
        if message is not None:
            kind = message.ListFields()
            if not kind or len(UnknownFieldSet(kind[0][1])):
                raise UnsupportedFeatureError(
                    "a group record has fields that this broker version does not support"
                )
    return change


def _drop_ignored_fields(definition: QueueDefinition) -> None:
    """Remove what brokers up to 0.3.0 stored as a client had sent it, without acting on it."""
    definition.DiscardUnknownFields()
    if definition.dead_letters:  # They required that topic, and a share group's queue never has one.
        definition.ClearField("share_group")


def as_columns(partitions: Iterable[tuple[bytes, int]]) -> Iterator[tuple[bytes, list[int]]]:
    """Yield each topic id with its partition numbers, both sorted."""
    for topic_id, pairs in groupby(sorted(partitions), key=itemgetter(0)):
        yield topic_id, [number for _, number in pairs]
