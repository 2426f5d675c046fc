"""Decides when the mirrors have reached a restore point, and whether a stored restore point is still valid.
This module performs no I/O.

A restore point is a set of the source's end offsets and group offsets that includes each transaction either
wholly or not at all.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.progress.checkpoints import UNKNOWN_EPOCH, epoch_at
from streamkeep.mirror.sources.source import SourceTopic
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.limits import KIB
from streamkeep_common.minimum_level import MIN_FEATURE_LEVEL
from streamkeep_common.packed_queues import pack
from streamkeep_common.share_groups import owning_group
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import CUT_RESTART
from streamkeep_proto.v1.mirror_state_pb2 import MirrorCheckpoint, StoredPoint
from streamkeep_proto.v1.restore_points_pb2 import (
    GroupPoint,
    PackedQueue,
    PartitionPoint,
    RestorePoint,
    TopicPoint,
)

MAX_PENDING = 16
NEW_TOPIC_WAIT_MS = 5_000
"""How far a new topic's first copy may be behind a restore point that still waits for it."""
MAX_QUEUE_STATES_BYTES = 256 * KIB
"""The most that plain states of queues may add to one topic's stored point, which must fit in a batch."""


class PendingPoint(NamedTuple):
    """A snapshot of the source's offsets that the mirrors have yet to reach, and the wall-clock time at which
    it was requested.
    """

    point: RestorePoint
    asked_ms: int
    deleted_below: Mapping[TopicPartition, int] = MappingProxyType({})
    """For each partition, the offset below which the source was already known to have deleted records when
    the snapshot was requested.
    """
    relayed: Collection[str] = ()
    """The topics that were mirrors in the source, so that their end offsets may be of any age."""


class Progress(NamedTuple):
    """How far a mirror partition has been copied: its high watermark and its saved copy state."""

    # Read the checkpoint after the high watermark, so that it describes every record below that offset.

    end_offset: int
    checkpoint: MirrorCheckpoint


class PendingPoints:
    """The restore points (consistent snapshots of the source's offsets) that the mirrors have not reached
    yet, oldest first.

    If copying is far behind, only some are kept, spread from the oldest to the newest.
    """

    def __init__(self) -> None:
        self._points: list[PendingPoint] = []
        self._passed: list[PendingPoint] = []
        """The latest points that were popped without a new topic. They show when it is nearly caught up."""
        self._reached_ms: dict[str, int] = {}
        """For each new topic, the time of the last point that it has reached, or of the first that had it."""

    def __len__(self) -> int:
        return len(self._points)

    @property
    def oldest(self) -> PendingPoint | None:
        """The oldest point. No point that can still be stored has a lower last stable offset."""
        return next(iter(self._passed or self._points), None)

    def add(self, pending: PendingPoint) -> None:
        """Add the newest restore point. If there are too many, drop the one whose removal leaves the smallest
        gap in time.
        """
        points = self._points
        points.append(pending)
        if len(points) > MAX_PENDING:
            inner = range(1, len(points) - 1)
            del points[min(inner, key=lambda at: points[at + 1].asked_ms - points[at - 1].asked_ms)]

    def pop_complete(
        self, progress: Mapping[TopicPartition, Progress], new_topics: Collection[str] = ()
    ) -> PendingPoint | None:
        """Remove and return the newest restore point that all mirror partitions have reached, if any. Older
        restore points are dropped. Those of `new_topics` that are far behind are left out of it.
        """
        self._follow(new_topics, progress)
        for index in reversed(range(len(self._points))):
            pending = self._points[index]
            recent_ms = pending.asked_ms - NEW_TOPIC_WAIT_MS
            topics = [
                it for it in pending.point.topics if self._reached_ms.get(it.topic, recent_ms) >= recent_ms
            ]
            if all(_has_reached(each, pending, progress) for each in topics):
                passed, self._passed = [*self._passed, *self._points[: index + 1]], []
                del self._points[: index + 1]
                if len(topics) == len(pending.point.topics):
                    return pending
                self._passed = [each for each in passed if each.asked_ms >= recent_ms][-MAX_PENDING:]
                point = RestorePoint()
                point.CopyFrom(pending.point)
                del point.topics[:]
                point.topics.extend(topics)
                return pending._replace(point=point)
        return None

    def _follow(self, new_topics: Collection[str], progress: Mapping[TopicPartition, Progress]) -> None:
        self._reached_ms = {name: at_ms for name, at_ms in self._reached_ms.items() if name in new_topics}
        for pending in (*self._passed, *self._points) if new_topics else ():
            for each in (each for each in pending.point.topics if each.topic in new_topics):
                if each.topic not in self._reached_ms or _has_reached(each, pending, progress):
                    self._reached_ms[each.topic] = pending.asked_ms


def _has_reached(
    topic: TopicPoint, pending: PendingPoint, progress: Mapping[TopicPartition, Progress]
) -> bool:
    partitions = ((TopicPartition(topic.topic, at), point) for at, point in enumerate(topic.partitions))
    return all(
        is_complete(point, progress.get(each), deleted_below=pending.deleted_below.get(each, 0))
        for each, point in partitions
    )


def partitions_of(point: RestorePoint) -> Iterable[tuple[TopicPartition, PartitionPoint]]:
    """Yield each partition in `point`, a snapshot of the source's offsets, together with its offsets."""
    for topic in point.topics:
        for number, partition in enumerate(topic.partitions):
            yield TopicPartition(topic.topic, number), partition


def partitions_in(topics: Iterable[TopicInfo]) -> dict[TopicPartition, TopicInfo]:
    """Return every partition of these topics, each with its topic's description."""
    return {
        TopicPartition(topic.name, each.partition): topic for topic in topics for each in topic.partitions
    }


def covers(point: RestorePoint, topics: Iterable[SourceTopic]) -> bool:
    """Return whether `point`, a snapshot of the source's offsets, includes every partition of `topics`."""
    partitions = {(each.topic, each.topic_id): len(each.partitions) for each in point.topics}
    return all(partitions.get((each.name, each.topic_id), 0) >= each.partitions for each in topics)


def is_complete(point: PartitionPoint, progress: Progress | None, *, deleted_below: int = 0) -> bool:
    """Return whether a mirror partition has every record that its source had at `point`, a snapshot of the
    source partition's offsets.

    `deleted_below` is the offset below which the source was already known to have deleted records when the
    snapshot was requested. Those records are not required, even if a crash of the source has since moved its
    log start offset back.
    """
    if progress is None or progress.end_offset < point.end_offset:
        return False
    checkpoint = progress.checkpoint
    if checkpoint.HasField("pending_cut") or (
        not checkpoint.epochs and point.end_offset > checkpoint.intact_from
    ):
        return False
    epoch = epoch_at(checkpoint, point.end_offset - 1)
    has_diverged = UNKNOWN_EPOCH not in (epoch, point.last_epoch) and epoch != point.last_epoch
    was_deleted = checkpoint.intact_from > point.log_start_offset and checkpoint.intact_from != deleted_below
    was_compacted = checkpoint.compacted_end > point.stable_offset
    return not (has_diverged or was_deleted or was_compacted)


def stored_points(
    pending: PendingPoint, mirrors: Mapping[str, TopicInfo], config: LinkConfig
) -> dict[str, StoredPoint]:
    """Split `pending`, a snapshot of the source's offsets, into one record to store for each topic in
    `mirrors`.
    """
    point, parts = pending.point, {}
    for topic in point.topics:
        if (mirror := mirrors.get(topic.topic)) is not None:
            parts[topic.topic] = StoredPoint(
                topic_id=mirror.topic_id,
                mirror_version=mirror.mirror.version,
                leader_epochs=[each.leader_epoch for each in mirror.partitions],
                asked_ms=pending.asked_ms,
                point=RestorePoint(
                    time_ms=point.time_ms,
                    cluster_id=point.cluster_id,
                    topics=[topic],
                    hidden_groups=point.hidden_groups,
                ),
                is_from_kafka=config.source.is_kafka,
                is_from_mirror=topic.topic in pending.relayed,
            )
    queue_bytes: Counter[str] = Counter()
    point = selected_groups(config, point)
    for group in point.groups:
        queue = group.queue if group.HasField("queue") else None
        for offsets in group.topics:
            if offsets.topic in parts:
                added = parts[offsets.topic].point.groups.add(
                    group=group.group, topics=[offsets], queue=queue
                )
                queue_bytes[offsets.topic] += group.queue_state.ByteSize()
                if group.HasField("queue_state"):
                    _add_state(added, group, has_room=queue_bytes[offsets.topic] <= MAX_QUEUE_STATES_BYTES)
    _add_configs(point, [parts[name].point for name in sorted(parts)])
    return parts


def _add_state(added: GroupPoint, group: GroupPoint, *, has_room: bool) -> None:
    if has_room:
        added.queue_state.CopyFrom(group.queue_state)
        added.is_queue_whole = group.is_queue_whole
    if group.HasField("finished_jobs"):
        added.finished_jobs = group.finished_jobs
    if group.HasField("packed_queue"):
        added.packed_queue.CopyFrom(group.packed_queue)
    elif group.is_queue_whole and not has_room:
        pieces = [pack(group.queue_state)]
        added.packed_queue.CopyFrom(PackedQueue(pieces=pieces, feature_level=MIN_FEATURE_LEVEL))


def _add_configs(point: RestorePoint, parts: Sequence[RestorePoint]) -> None:
    """Store a group's configs with each of its queues or, if it has none, with the first topic."""
    readers = defaultdict(list)
    for part in parts:
        for group in part.groups:
            readers[group.queue.share_group].append(part)
    for each in point.configs:
        for part in readers.get(each.group, parts[:1]):
            part.configs.append(each)


def selected_groups(config: LinkConfig, point: RestorePoint) -> RestorePoint:
    """Return `point` without the groups that the link does not select."""
    return RestorePoint(
        topics=point.topics,
        groups=[each for each in point.groups if config.selects_group(owning_group(each.group, each.queue))],
        configs=[each for each in point.configs if config.selects_group(each.group)],
        hidden_groups=point.hidden_groups,
        unread_groups=point.unread_groups,
    )


def group_names(*points: RestorePoint) -> set[str]:
    """Return the names of the groups and queues in these points, with share groups for their queues."""
    return {owning_group(each.group, each.queue) for point in points for each in point.groups}


def point_of_partition(
    stored: StoredPoint | None, mirror: TopicInfo, partition: int
) -> PartitionPoint | None:
    """Return one partition's entry in `stored`, a snapshot of the source's offsets. Returns None if there is
    no entry, or if a later truncation of the mirror has invalidated it.
    """
    if stored is None or partition >= len(partitions := stored.point.topics[0].partitions):
        return None
    point = partitions[partition]
    epoch = stored.leader_epochs[partition] if partition < len(stored.leader_epochs) else 0
    cuts = (each for each in mirror.mirror.cuts if each.partition == partition and each.leader_epoch > epoch)
    is_void = mirror.mirror.last_cut_version > stored.mirror_version and any(
        each.kind == CUT_RESTART or each.offset < point.end_offset for each in cuts
    )
    return None if is_void else point


def voided_partitions(stored: StoredPoint | None, mirror: TopicInfo) -> list[int]:
    """Return the partitions that a cut has robbed of records which the stored restore point covered."""
    count = 0 if stored is None else len(stored.point.topics[0].partitions)
    if stored is None or mirror.mirror.last_cut_version <= stored.mirror_version:
        return []
    return [each for each in range(count) if point_of_partition(stored, mirror, each) is None]


def first_offsets(mirror: TopicInfo) -> dict[int, int]:
    """Return the offset at which each partition began, if the link's `start` left out earlier records."""
    cuts = (each for each in mirror.mirror.cuts if each.kind == CUT_RESTART and each.leader_epoch == 1)
    return {each.partition: each.offset for each in cuts}


def left_out(stored: StoredPoint, mirror: TopicInfo) -> dict[int, range]:
    """Return, by partition, the offsets that the source had at a restore point before the link's `start`."""
    partitions, firsts = stored.point.topics[0].partitions, first_offsets(mirror)
    ranges = {at: range(each.log_start_offset, firsts.get(at, 0)) for at, each in enumerate(partitions)}
    return {number: offsets for number, offsets in ranges.items() if offsets}
