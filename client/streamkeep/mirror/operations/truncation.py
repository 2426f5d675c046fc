"""Decides where a failover or a failback truncates one partition. This module performs no I/O.

A demotion is one of these cases, by the offset up to which the old log is surely a copy of the live one:

    untouched  the log ends there
    restart    the log begins later, so it starts again where the live one does
    emptied    compaction has passed the offset, and may have dropped shared records in favour of others
    tail       only a failover's gap has passed it, which counts as compacted but has replaced no record
    diverged   otherwise: the log is cut there

In every case, each offset that the log loses is saved in `.diverged`, copied again, or reported as expired.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from functools import partial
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
from streamkeep_common.topics import application_names, is_repartition_topic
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
    assert kept == end or (point is not None and kept < end), "only a restore point justifies a cut"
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


class _Truncation(NamedTuple):
    cut: MirrorCut | None
    kept: int
    """The log loses its offsets from here on."""


def plan_demotion(found: Divergence) -> DemotionPlan:
    """Plan the demotion of one partition."""
    end, common, tail = found.old_log.stop, found.common_end, found.tail
    shared, expired = _surely_shared(found), _expired(found)
    cut, kept = _truncation(found, shared)
    assert found.old_log.start <= kept <= end and (cut is not None or kept == end), "only a cut removes"
    assert kept == found.old_log.start or kept <= common, "a mirror keeps only what its source has had"
    saved, copied_again = range(tail.offset, end), range(kept, min(common, found.live_log.stop))
    assert _is_covered(range(kept, end), saved, copied_again, expired), "no offset is removed silently"
    resumes_at = shared if shared >= found.old_log.start and shared > found.live_log.start else 0
    is_gap_first = not found.is_undone and common >= found.branch.offset
    first_new = (is_gap_first and _promoted_at(found.live, found.partition.partition)) or common
    findings = list(_of_demotion(found, kept, expired, was_compacted=_compacted_end(found) > common))
    change = PartitionChange(found.partition, end, kept, tail.records, len(expired))
    return DemotionPlan(change, cut, tail, common, resumes_at, range(first_new, end), findings)


def _truncation(found: Divergence, shared: int) -> _Truncation:
    log, cut = found.old_log, partial(MirrorCut, partition=found.partition.partition)
    if shared >= log.stop:  # untouched
        return _Truncation(None, log.stop)
    if shared < log.start:  # restart
        return _Truncation(cut(offset=found.live_log.start, kind=CUT_RESTART), log.start)
    if _compacted_end(found) > shared:  # emptied
        return _Truncation(cut(offset=shared, kind=CUT_DIVERGED), log.start)
    if _has_only_a_gap(found):  # tail
        return _Truncation(cut(offset=shared, kind=CUT_TAIL), shared)
    return _Truncation(cut(offset=shared, kind=CUT_DIVERGED), shared)  # diverged


def _surely_shared(found: Divergence) -> int:
    """Return the offset below which both logs have the same records, with the same outcomes.

    Compaction may have treated a transaction as committed that the failover has aborted. So may the bucket,
    whose objects record the outcome of every transaction in them.
    """
    stable = _stable_offset(found)
    has_outcomes = _compacted_end(found) > stable or _may_compact(found) or is_tiered(found.old)
    return stable if has_outcomes else found.common_end


def _stable_offset(found: Divergence) -> int:
    """Return the first offset of the transactions that were open where the logs part."""
    return min(found.common_end, found.branch.stable_offset, found.tail.first_offset)


def _compacted_end(found: Divergence) -> int:
    """Return how far compaction may have replaced records of the old log, or 0 if that cannot matter."""
    is_harmless = _stable_offset(found) >= found.old_log.stop or _has_only_a_gap(found)
    return 0 if is_harmless else found.old_compacted_end


def _has_only_a_gap(found: Divergence) -> bool:
    promoted_at = _promoted_at(found.old, found.partition.partition)
    return found.is_undone and not _may_compact(found) and found.old_compacted_end == promoted_at


def _expired(found: Divergence) -> range:
    """Return the offsets that should be saved, but were deleted before the tail was read."""
    common, tail, start = found.common_end, found.tail, found.old_log.start
    first = min(common, found.branch.stable_offset) if tail.lacks_beginning else common
    return range(first, max(start, tail.offset) if tail.offset > common else start)


def _is_covered(offsets: range, *parts: range) -> bool:
    reached = offsets.start
    for part in sorted(parts, key=lambda each: each.start):
        reached = part.stop if reached in part else reached
    return reached >= offsets.stop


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
    applications = application_names(topics)
    for each in findings:
        is_derived = each.topic and is_repartition_topic(each.topic, applications)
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
