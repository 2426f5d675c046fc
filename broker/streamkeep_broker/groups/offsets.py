"""Validates offset commits, and decides which offsets to forget. This module performs no I/O.

A commit is accepted or rejected per partition. A member may commit only partitions that it has owned
continuously since the epoch in the commit; otherwise another member may have made progress in between.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate
from typing import NamedTuple

from streamkeep_broker.groups.group import CONSUMER, Group, Member, Partition, has_pending
from streamkeep_broker.groups.records import (
    Change,
    group_change,
    offset_change,
    producer_change,
    queue_change,
    queue_slot_change,
)
from streamkeep_broker.groups.topics import Topics
from streamkeep_common.errors import (
    FencedMemberEpochError,
    GroupNotEmptyError,
    GroupSubscribedError,
    InvalidRequestError,
    OffsetMetadataTooLargeError,
    PartitionNotOwnedError,
    StreamkeepError,
    UnknownMemberError,
    UnknownPartitionError,
    UnknownTopicError,
    UnstableOffsetsError,
    to_proto,
)
from streamkeep_common.holds import may_retain_for
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.features import UNCOMMITTED_TOPICS_FEATURE_LEVEL
from streamkeep_common.limits import MAX_OFFSET_METADATA_BYTES
from streamkeep_common.mirroring import MIRROR_STATES, check_mirror_version
from streamkeep_proto.v1.group_records_pb2 import GroupRecord, OffsetRecord
from streamkeep_proto.v1.groups_pb2 import CommitFailure, PartitionOffset, TopicOffsets, TopicPartitions

PRODUCER_RETENTION_MS = 10 * 60_000
"""How long a group keeps its record of a transactional producer that is not linked to a group member.

The record only serves to reject offset commits that arrive after their transaction has ended. Those are at
most seconds late.
"""

MAX_IDLE_GROUPS = 200
MAX_IDLE_OFFSETS = 20_000
"""How many idle groups each partition of `__consumer_offsets` keeps, and how many offsets they may have."""
EPOCHS_OF_ONE_RUN = 2
"""The epoch of a group that one member has joined and left."""


class Commit(NamedTuple):
    """The outcome of an offset commit: the records to write, and the partitions that were rejected."""

    changes: list[Change]
    failures: list[CommitFailure]


def commit(
    group: Group,
    member: Member | None,
    offsets: Iterable[TopicOffsets],
    *,
    image: ClusterImage,
    member_epoch: int = 0,
    now_ms: int,
    negative_deletes: bool = False,
    accepts_unowned: bool = False,
) -> Commit:
    """Validate an offset commit by `member`, or by a non-member. Call `check_committer` first.

    With `negative_deletes`, a negative offset deletes the committed offset, as Kafka's clients expect. With
    `accepts_unowned`, the member may also commit partitions that no member owns.
    """
    changes, failures = [], []
    unstable = group.unstable
    for topic in offsets:
        for item in topic.partitions:
            partition = (topic.topic_id, item.partition)
            deletes = negative_deletes and item.offset < 0
            try:
                _check_offset(image, partition, PartitionOffset() if deletes else item)
                if topic.mirror_version:
                    known = image.topics[topic.topic_id]
                    check_mirror_version(known.name, known.mirror_version, topic.mirror_version)
                if member is not None and (partition in group.holders or not accepts_unowned):
                    _check_holds(group, member, partition, member_epoch)
                if unstable:
                    check_stable(unstable, [partition])
            except StreamkeepError as error:
                failures.append(
                    CommitFailure(topic_id=topic.topic_id, partition=item.partition, error=to_proto(error))
                )
                continue
            record = None if deletes else offset_record(item, now_ms, mirror_period(image, topic.topic_id))
            changes += _changes(group, partition, record, is_copied=bool(topic.mirror_version))
    return Commit(changes, failures)


def offset_record(item: PartitionOffset, now_ms: int, period: int = 0) -> OffsetRecord:
    """Return the stored form of a committed offset. `period` is the topic's `mirror_period`."""
    return OffsetRecord(
        offset=item.offset,
        leader_epoch=item.leader_epoch,
        metadata=item.metadata,
        commit_time_ms=now_ms,
        is_epoch_zero=item.is_epoch_zero,
        mirror_period=period,
    )


def mirror_period(image: ClusterImage, topic_id: bytes) -> int:
    """Return a number that identifies the time since a topic became a mirror, or 0 if it is not one."""
    topic = image.topics.get(topic_id)
    if topic is None or topic.mirror is None:
        return 0
    return topic.mirror.generation + 1 if topic.mirror.state in MIRROR_STATES else 0


def _changes(
    group: Group, partition: Partition, record: OffsetRecord | None, *, is_copied: bool
) -> list[Change]:
    """Return the change that stores an offset. `is_copied` means that a mirror link commits it.

    A group that has committed in a mirror itself may have moved here, so a link can only advance it.
    """
    if is_copied and record is not None and record.mirror_period:
        current = group.offsets.get(partition)
        if current is None or current.mirror_period != record.mirror_period:
            record.mirror_period = 0
        elif record.offset <= current.offset:
            return []
    return [offset_change(group.name, *partition, record)]


def check_stable(unstable: Mapping[Partition, str], partitions: Iterable[Partition] | None = None) -> None:
    """Raise UnstableOffsetsError if one of `partitions` has an offset pending in an open transaction.

    `unstable` maps the partitions with pending offsets to their transactional ids. By default, all partitions
    are checked.
    """
    for each in unstable if partitions is None else partitions:
        if each in unstable:
            raise UnstableOffsetsError(
                f"the group has offsets pending in a transaction of '{unstable[each]}'"
            )


def check_committer(group: Group, member_id: str) -> Member | None:
    """Return the member that is committing offsets, or None if `member_id` is empty.

    Raises UnknownMemberError if the member is unknown. Raises GroupNotEmptyError for a commit without a
    member id while the group has members.
    """
    if member_id:
        member = group.members.get(member_id)
        if member is None:
            raise UnknownMemberError(f"group {group.name} has no member {member_id}")
        return member
    if _is_in_use(group):
        raise GroupNotEmptyError(
            f"group {group.name} has {members_text(group.member_count)}, so only members can commit offsets"
        )
    return None


def _is_in_use(group: Group) -> bool:
    """The workers of a share group's queue do not count. `ShareGroups.vacate` decides about those."""
    return bool(group.member_count) and not group.share_group


def delete_offsets(group: Group, partitions: Iterable[TopicPartitions], topics: Topics) -> list[Change]:
    """Return tombstones for the group's committed offsets of these partitions.

    Raises GroupSubscribedError if a member subscribes to one of the topics, and UnstableOffsetsError if one
    of the partitions has an offset pending in a transaction.
    """
    changes = []
    read = set(read_topics(group, topics))
    record = GroupRecord()
    record.CopyFrom(group.record)
    for topic in partitions:
        if topic.topic_id in record.uncommitted_topic_ids:
            record.uncommitted_topic_ids.remove(topic.topic_id)
        if topic.topic_id in read:
            raise GroupSubscribedError(
                f"group {group.name} is subscribed to {topics.name_of(topic.topic_id)}; "
                "stop its consumers before deleting its offsets"
            )
        check_stable(group.unstable, ((topic.topic_id, number) for number in topic.partitions))
        changes += [
            offset_change(group.name, topic.topic_id, number, None)
            for number in topic.partitions
            if (topic.topic_id, number) in group.offsets
        ]
    return changes if record == group.record else [*changes, group_change(group.name, record)]


def delete_group(group: Group) -> list[Change]:
    """Return tombstones for all of the group's records, including its offsets.

    Raises GroupNotEmptyError if it has members, and UnstableOffsetsError if it has offsets pending in a
    transaction.
    """
    if _is_in_use(group):
        raise GroupNotEmptyError(f"group {group.name} still has {members_text(group.member_count)}")
    check_stable(group.unstable)
    changes = [] if group.queue is None else [queue_change(group.name, None)]
    changes += [queue_slot_change(group.name, slot, None) for slot in group.queue_slots]
    changes += [offset_change(group.name, *partition, None) for partition in group.offsets]
    changes += [producer_change(group.name, producer_id, None) for producer_id in group.producers]
    return [*changes, group_change(group.name, None)] if group.record.ByteSize() else changes


def expire(group: Group, topics: Topics, *, now_ms: int, retention_ms: int) -> list[Change]:
    """Return tombstones for what the group no longer needs.

    Those are its offsets in deleted topics, its records of idle producers, and the group itself once it has
    no offsets and has been empty for `retention_ms`. Other offsets stay, even if their records are gone: a
    reader without one could not tell that it has missed records. `surplus_groups` bounds their number.
    A group that has stopped before its first commit stays likewise.
    """
    expired = [partition for partition in group.offsets if partition[0] not in topics.image.topics]
    changes = [offset_change(group.name, *partition, None) for partition in expired]
    for producer_id, record in group.producers.items():
        kept_ms = retention_ms if record.member_id else PRODUCER_RETENTION_MS
        if not has_pending(record) and now_ms - record.updated_ms >= kept_ms:
            changes.append(producer_change(group.name, producer_id, None))
    is_awaited = any(each in topics.image.topics for each in group.record.uncommitted_topic_ids)
    empty_ms = now_ms - group.record.empty_since_ms
    is_idle = _is_empty(group) and empty_ms >= retention_ms and not is_awaited
    if is_idle and group.record.ByteSize() and len(expired) == len(group.offsets):
        changes.append(group_change(group.name, None))
    return changes


def surplus_groups(groups: Iterable[Group], image: ClusterImage, *, idle_since_ms: int) -> list[Group]:
    """Return the groups to delete from one partition of `__consumer_offsets`, which has too many idle ones.

    A group is idle if it has had neither a member nor a commit after `idle_since_ms`. Queues, share groups
    and the groups that a topic's `retain_for` may name never are. Groups that have run only once go first,
    so that a program with a random group name cannot displace a monthly job. Then the longest idle do.
    """
    used_ms = {each: last_used_ms(each) for each in groups if _is_empty(each) and not each.unstable}
    idle = [each for each in used_ms if used_ms[each] <= idle_since_ms and not _may_be_named(each, image)]
    idle.sort(key=lambda each: (each.epoch > EPOCHS_OF_ONE_RUN, used_ms[each], each.name), reverse=True)
    sizes = accumulate(len(each.offsets) for each in idle[:MAX_IDLE_GROUPS])
    return idle[sum(size <= MAX_IDLE_OFFSETS for size in sizes) :]


def last_used_ms(group: Group) -> int:
    """Return when the group last committed an offset or became empty."""
    return max([group.record.empty_since_ms, *(each.commit_time_ms for each in group.offsets.values())])


def _is_empty(group: Group) -> bool:
    return not group.is_permanent and not group.member_count


def _may_be_named(group: Group, image: ClusterImage) -> bool:
    topic_ids = {each for each, _ in group.offsets}
    return any(each in image.topics and may_retain_for(image.topics[each], group.name) for each in topic_ids)


def read_topics(group: Group, topics: Topics) -> Iterator[bytes]:
    """Like `subscribed_topics`, but a member whose subscription cannot be parsed may read any topic."""
    members, is_consumer = group.classic_members.values(), group.record.protocol_type == CONSUMER
    if any(not is_consumer or each.subscribed is None for each in members):
        return iter(topics.image.topics)
    return subscribed_topics(group, topics)


def subscribed_topics(group: Group, topics: Topics) -> Iterator[bytes]:
    """Yield the ids of the topics that the group's queue reads, or that its members subscribe to."""
    if group.queue is not None and (queued := topics.image.topic(group.queue.topic)):
        yield queued.topic_id
    for member in group.members.values():
        for topic in topics.subscribed(member.about).values():
            yield topic.topic_id
    for classic in group.classic_members.values() if group.record.protocol_type == CONSUMER else ():
        yield from (it.topic_id for name in classic.subscribed or () if (it := topics.image.topic(name)))


def uncommitted_topics(group: Group, topics: Topics) -> list[bytes]:
    """Return the ids of the topics that the group's last member reads, and in which it lacks an offset.

    Those partitions were empty so far, or the program has failed before its first commit.
    """
    is_stored = topics.image.feature_level >= UNCOMMITTED_TOPICS_FEATURE_LEVEL
    if group.member_count != 1 or group.is_permanent or not is_stored:
        return []
    committed = Counter(topic_id for topic_id, _ in group.offsets)
    read = set(subscribed_topics(group, topics))
    return sorted(each for each in read if committed[each] < len(topics.image.topics[each].partitions))


def _check_offset(image: ClusterImage, partition: Partition, item: PartitionOffset) -> None:
    topic = image.topics.get(partition[0])
    if topic is None:
        raise UnknownTopicError(f"there is no topic with id {partition[0].hex()}")
    if partition[1] >= len(topic.partitions):
        raise UnknownPartitionError(f"topic {topic.name} has only {len(topic.partitions)} partitions")
    if item.offset < 0 or item.leader_epoch < 0:
        raise InvalidRequestError(
            f"cannot commit offset {item.offset} with leader epoch {item.leader_epoch}: "
            "neither may be negative"
        )
    if len(item.metadata.encode()) > MAX_OFFSET_METADATA_BYTES:
        raise OffsetMetadataTooLargeError(
            f"offset metadata is {len(item.metadata.encode())} bytes, more than {MAX_OFFSET_METADATA_BYTES}"
        )


def _check_holds(group: Group, member: Member, partition: Partition, member_epoch: int) -> None:
    since = member.held.get(partition)
    if since is None:
        raise PartitionNotOwnedError(f"member {member.member_id} of {group.name} does not own the partition")
    if not since <= member_epoch <= member.epoch:
        raise FencedMemberEpochError(
            f"member {member.member_id} of {group.name} has owned the partition since epoch {since}, "
            f"but the commit has epoch {member_epoch}"
        )


def members_text(count: int) -> str:
    return "1 member" if count == 1 else f"{count} members"
