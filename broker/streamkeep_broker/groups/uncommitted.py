"""Keeps the place of a stopped group in the partitions where it has no offset. This module performs no I/O.

Such a group starts wherever its clients choose, so it could not tell that records were deleted meanwhile.
Its host therefore notes where those partitions started when the group stopped. Once one starts later, the
noted start becomes the group's offset. That is out of range, like the offset of any overtaken reader.
Storing it earlier would send a client that starts at the end back to the beginning.
"""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep_broker.groups.group import Group, Partition
from streamkeep_broker.groups.records import Change, group_change, offset_change
from streamkeep_common.image import ClusterImage
from streamkeep_proto.v1.group_records_pb2 import GroupRecord, OffsetRecord


def has_just_stopped(group: Group) -> bool:
    """Return whether the starts of the group's uncommitted partitions have yet to be noted."""
    return bool(group.record.uncommitted_topic_ids) and not group.record.log_starts


def uncommitted_partitions(group: Group, image: ClusterImage) -> list[Partition]:
    """Return the partitions that a stopped group reads, and in which it has no offset, not even pending."""
    topics = (image.topics[each] for each in group.record.uncommitted_topic_ids if each in image.topics)
    read = ((topic.topic_id, number) for topic in topics for number in range(len(topic.partitions)))
    pending = group.unstable
    return [each for each in read if each not in group.offsets and each not in pending]


def keep_place(group: Group, image: ClusterImage, starts: Mapping[Partition, int]) -> list[Change]:
    """Return the changes that follow from these log starts, which were asked for after the group stopped."""
    partitions = uncommitted_partitions(group, image)
    if has_just_stopped(group):
        is_known = all(each in starts for each in partitions)
        return [_note_starts(group, partitions, starts)] if is_known else []
    noted = {
        (topic.topic_id, number): offset
        for topic in group.record.log_starts
        for number, offset in topic.offsets.items()
    }
    stopped_ms = group.record.empty_since_ms
    return [
        offset_change(group.name, *each, OffsetRecord(offset=noted.get(each, 0), commit_time_ms=stopped_ms))
        for each in partitions
        if starts.get(each, 0) > noted.get(each, 0)
    ]


def _note_starts(group: Group, partitions: list[Partition], starts: Mapping[Partition, int]) -> Change:
    record = GroupRecord()
    record.CopyFrom(group.record)
    topics = {each: record.log_starts.add(topic_id=each) for each in record.uncommitted_topic_ids}
    for topic_id, number in partitions:
        if start := starts[topic_id, number]:
            topics[topic_id].offsets[number] = start
    return group_change(group.name, record)
