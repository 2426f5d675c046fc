"""Computes consumer lag per group and topic, and for how long each group has made no progress.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Set
from types import MappingProxyType
from typing import NamedTuple

from streamkeep_broker.groups.describe import classic_partitions
from streamkeep_broker.groups.group import Group, Partition
from streamkeep_broker.groups.offsets import last_used_ms, read_topics
from streamkeep_broker.groups.topics import Topics
from streamkeep_common.image import ClusterImage

RANK_STEP_S = 60


class OffsetRange(NamedTuple):
    """The range of offsets that a partition holds. `end` excludes trailing transaction markers."""

    start: int
    end: int


class GroupPositions(NamedTuple):
    """A group's committed offsets at one moment. An assigned partition without one has the offset 0."""

    name: str
    members: int
    offsets: Mapping[Partition, int]

    @classmethod
    def of(cls, group: Group, topics: Topics) -> GroupPositions:
        offsets = {partition: 0 for member in group.members.values() for partition in member.target}
        for classic in group.classic_members.values():
            offsets.update(dict.fromkeys(classic_partitions(group, classic, topics), 0))
        offsets.update((partition, committed.offset) for partition, committed in group.offsets.items())
        return cls(group.name, group.member_count, offsets)

    def partitions(self, image: ClusterImage) -> Iterator[Partition]:
        """Yield all partitions of the group's topics. One may have been empty when the group stopped."""
        for topic_id in dict.fromkeys(topic_id for topic_id, _ in self.offsets):
            if topic := image.topics.get(topic_id):
                yield from ((topic_id, number) for number in range(len(topic.partitions)))

    def unread(
        self, image: ClusterImage, ranges: Mapping[Partition, OffsetRange]
    ) -> dict[bytes, dict[Partition, int]]:
        """Return the first unread offset of each partition that has one, by topic id."""
        topics: dict[bytes, dict[Partition, int]] = {}
        for partition in self.partitions(image):
            offset = self.offsets.get(partition, 0)
            if (held := ranges.get(partition)) and (position := max(held.start, offset)) < held.end:
                topics.setdefault(partition[0], {})[partition] = position
        return topics


class GroupUse(NamedTuple):
    """The ids of the topics that a group's members read, and when it last committed or became empty."""

    topic_ids: Set[bytes]
    used_ms: int
    finished: Mapping[Partition, int] = MappingProxyType({})
    """How many records a share group has finished beyond its position in each partition."""

    @classmethod
    def of(cls, group: Group, topics: Topics) -> GroupUse:
        read = set(read_topics(group, topics)) if group.member_count else set()
        return cls(read, last_used_ms(group))


class TopicLag(NamedTuple):
    """One group's lag in one topic, in `records`.

    `stalled_s` is the longest time for which one of the partitions has had unread records and an unchanged
    committed offset. It is 0 in a topic that the group's members have left.
    """

    group: str
    members: int
    topic_id: bytes
    records: int
    stalled_s: float
    is_read: bool
    used_ms: int

    def importance(self, latest_used_ms: int) -> tuple[bool, int, int]:
        """Return the key by which a limited export keeps the largest.

        Topics that members read come first, with the stalled ones ahead, and then the groups that were used
        most recently. Times count in whole steps, within which the lag decides.
        """
        if self.is_read:
            return True, int(self.stalled_s // RANK_STEP_S), self.records
        return False, -((latest_used_ms - self.used_ms) // (RANK_STEP_S * 1_000)), self.records


class LagTracker:
    """Computes consumer lag, and detects stalled groups by comparing each periodic measurement with the last.

    A group's history is dropped when a measurement does not include that group.
    """

    def __init__(self) -> None:
        self._previous: dict[tuple[str, Partition], tuple[int, float]] = {}
        self._current: dict[tuple[str, Partition], tuple[int, float]] = {}
        """The committed offset of each lagging group and partition, and since when it has lagged there."""

    def begin_round(self) -> None:
        self._previous, self._current = self._current, {}

    def measure(
        self, group: GroupPositions, use: GroupUse, ranges: Mapping[Partition, OffsetRange], now_s: float
    ) -> Iterator[TopicLag]:
        """Yield the group's lag per topic, skipping partitions that are missing from `ranges`."""
        topics: dict[bytes, tuple[int, float]] = {}
        for partition, offset in group.offsets.items():
            if (held := ranges.get(partition)) is None:
                continue
            lag = max(0, held.end - max(held.start, offset + use.finished.get(partition, 0)))
            is_due = lag and (partition[0] in use.topic_ids or not group.members)
            stalled_s = now_s - self._stalled_since(group.name, partition, offset, now_s) if is_due else 0.0
            records, longest_s = topics.get(partition[0], (0, 0.0))
            topics[partition[0]] = records + lag, max(longest_s, stalled_s)
        for topic_id, (records, stalled_s) in topics.items():
            is_read = topic_id in use.topic_ids
            yield TopicLag(group.name, group.members, topic_id, records, stalled_s, is_read, use.used_ms)

    def _stalled_since(self, group: str, partition: Partition, offset: int, now_s: float) -> float:
        previous_offset, since_s = self._previous.get((group, partition), (offset, now_s))
        if previous_offset != offset:
            since_s = now_s
        self._current[group, partition] = offset, since_s
        return since_s
