"""Decides where a failover or a failback truncates one partition. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from streamkeep.mirror import codes
from streamkeep.mirror.logs.diverged import Tail
from streamkeep.mirror.operations.plans import PartitionChange, point_to_keep
from streamkeep.mirror.planning import is_compacted, is_tiered, settings_in
from streamkeep.mirror.progress.checkpoints import epoch_at
from streamkeep.mirror.progress.points import first_offsets
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.findings import Finding, Kind
from streamkeep_common.mirroring import skipped_offsets
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import CUT_DIVERGED, CUT_RESTART, CUT_TAIL, MirrorBranch, MirrorCut
from streamkeep_proto.v1.mirror_state_pb2 import MirrorCheckpoint, StoredPoint
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint


class MirrorLog(NamedTuple):
    """A mirror partition that is about to become writable."""

    partition: TopicPartition
    stable_offset: int
    end_offset: int
    checkpoint: MirrorCheckpoint
    point: PartitionPoint | None
    whole_until: int
    """The offset from which it may have a transaction that another partition lacks."""
    tail: Tail


class PromotionPlan(NamedTuple):
    """How to make a mirror partition writable. `branch` says where its log leaves the source's."""

    change: PartitionChange
    branch: MirrorBranch
    tail: Tail
    findings: list[Finding]


def plan_promotion(log: MirrorLog) -> PromotionPlan:
    """Plan the promotion of one partition."""
    (topic, number), kept, end, point = log.partition, log.whole_until, log.end_offset, log.point
    stable, findings = log.stable_offset, _shortfall(log.partition, point, end)
    if point is not None and kept < end:
        stable = min(point.stable_offset, kept)
        findings.append(codes.RECORDS_CUT(topic=topic, partition=number, offsets=range(kept, end)))
    epoch = epoch_at(log.checkpoint, kept - 1)
    branch = MirrorBranch(partition=number, offset=kept, source_epoch=epoch, stable_offset=stable)
    return PromotionPlan(
        PartitionChange(log.partition, end, kept, log.tail.records), branch, log.tail, findings
    )


def earlier_shortfalls(topic: TopicInfo, stored: StoredPoint | None) -> Iterator[Finding]:
    """Yield again which partitions fell short of the restore point when an earlier run truncated `topic`.
    That run may have been interrupted before it could report it.
    """
    if topic.mirror.peer_topic_id != topic.topic_id:  # Otherwise the branches are outdated.
        for branch in topic.mirror.branches:
            point = point_to_keep(stored, topic, branch.partition)
            yield from _shortfall(TopicPartition(topic.name, branch.partition), point, branch.offset)


def _shortfall(partition: TopicPartition, point: PartitionPoint | None, end_offset: int) -> list[Finding]:
    if point is not None and end_offset >= point.end_offset:
        return []
    missing = None if point is None else range(end_offset, point.end_offset)
    return [codes.POINT_SHORT(topic=partition.topic, partition=partition.partition, offsets=missing)]


class Divergence(NamedTuple):
    """A partition in the cluster that is about to become the mirror (`old`), and in the live one."""

    partition: TopicPartition
    old: TopicInfo
    live: TopicInfo
    old_log: range
    live_log: range
    old_compacted_end: int
    live_compacted_end: int
    branch: MirrorBranch
    common_end: int
    """The two logs have the same records below this offset."""
    tail: Tail
    age_ms: int
    """The time since the logs were last known to agree."""
    is_undone: bool
    """Whether it was the old log that left the other in a failover."""


class DemotionPlan(NamedTuple):
    """How to turn a partition into a mirror. `cut` is the truncation that it needs, if any."""

    change: PartitionChange
    cut: MirrorCut | None
    tail: Tail
    common_end: int
    resumes_at: int
    """The offset after the live log's record whose epoch the reversed link needs, or 0 if it needs none."""
    reused: range
    """The offsets of the old log at which the live one may have other records."""
    findings: list[Finding]


def plan_demotion(found: Divergence) -> DemotionPlan:
    """Plan the demotion of one partition."""
    start, end, common, tail = found.old_log.start, found.old_log.stop, found.common_end, found.tail
    number, live_start = found.partition.partition, found.live_log.start
    # Compaction may have treated a transaction as committed that the failover has aborted.
    stable = min(common, found.branch.stable_offset, tail.first_offset)
    compacted_end, kind = found.old_compacted_end if stable < end else 0, CUT_DIVERGED
    if found.is_undone and not _may_compact(found) and compacted_end == _promoted_at(found.old, number):
        # The failover's gap counts as compacted, but it has replaced no record.
        kind, compacted_end = CUT_TAIL, 0
    # So may the bucket, whose objects record the outcome of every transaction in them.
    kept = stable if compacted_end > stable or _may_compact(found) or is_tiered(found.old) else common
    cut = MirrorCut(partition=number, offset=kept, kind=kind) if kept < end else None
    if kept < start:
        cut = MirrorCut(partition=number, offset=live_start, kind=CUT_RESTART)
    resumes_at = kept if kept >= start and kept > live_start else 0
    kept = start if kept < start or compacted_end > kept else kept  # an emptied log
    expired = range(min(common, found.branch.stable_offset) if tail.lacks_beginning else common, start)
    is_gap_first = not found.is_undone and common >= found.branch.offset
    first_new = (is_gap_first and _promoted_at(found.live, number)) or common
    findings = list(_of_demotion(found, kept, expired, was_compacted=compacted_end > common))
    change = PartitionChange(found.partition, end, kept, tail.records, len(expired))
    return DemotionPlan(change, cut, tail, common, resumes_at, range(first_new, end), findings)


def _of_demotion(found: Divergence, kept: int, expired: range, *, was_compacted: bool) -> Iterator[Finding]:
    (topic, number), start, common = found.partition, found.old_log.start, found.common_end
    tail, late = range(common, found.old_log.stop), first_offsets(found.live).get(number, 0)
    # The old log is still compacted until it is cut, so a plan cannot promise what that will have reached.
    may_empty = (_may_compact(found) and kept < tail.stop) or _may_drop_tombstones(found, kept)
    ranges: dict[Kind, range | None] = {
        codes.RECOPY: range(max(kept, start), common),
        codes.RECOPY_POSSIBLE: range(start, kept) if may_empty else None,
        codes.RECORDS_EXPIRED: expired,
        codes.RECORDS_COMPACTED: tail if was_compacted else None,
        codes.RECORDS_DROPPED: range(start, late),
        codes.OFFSETS_REUSED: tail if found.is_undone else None,
        codes.RECORDS_CUT: range(kept, tail.stop),
    }
    live = "the source" if found.is_undone else "the destination"
    return (kind(topic=topic, partition=number, offsets=it, live=live) for kind, it in ranges.items() if it)


def allowing_for_streams(findings: Iterable[Finding], topics: Collection[str]) -> Iterator[Finding]:
    """Yield the findings, with no loss in the repartition topics of the Streams applications in `topics`."""
    applications = tuple(each.removesuffix("about") for each in topics if each.endswith(".about"))
    for each in findings:
        is_derived = each.topic and each.topic.startswith(applications) and each.topic.endswith(".keyed")
        yield (
            replace(each, kind=codes.RECORDS_PURGED)
            if is_derived and each.kind is codes.RECORDS_EXPIRED
            else each
        )


def _may_compact(found: Divergence) -> bool:
    return any(is_compacted(settings_in(side)) for side in (found.old, found.live))


def _may_drop_tombstones(found: Divergence, kept: int) -> bool:
    """Return whether the live cluster may drop a tombstone or marker after `kept` before it is copied."""
    is_late = 2 * found.age_ms > int(settings_in(found.live)["delete_retention_ms"])
    return _may_compact(found) and (
        found.live_compacted_end > kept or (found.live_log.stop > kept and is_late)
    )


def _promoted_at(topic: TopicInfo, partition: int) -> int | None:
    """Return the offset at which a partition was last made writable, after any gap."""
    gap = skipped_offsets(topic.mirror, len(topic.partitions)).get(partition)
    return None if gap is None else gap.stop
