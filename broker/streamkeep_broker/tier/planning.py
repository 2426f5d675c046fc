"""Decides what a leader uploads next, and which of its records have expired.

This module performs no I/O, and changes nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate, chain
from typing import NamedTuple

from streamkeep_broker.log.ages import aging_since_ms
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.retention import FOR_EVER, NOTHING_NEEDED, count_unneeded
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.tier.elections import contradicts
from streamkeep_broker.tier.plan import Plan
from streamkeep_broker.tier.state import follows_log_start
from streamkeep_common.limits import MIB
from streamkeep_common.tier.manifests import entry_number
from streamkeep_common.tier.objects import NO_TIMESTAMP
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.tier_pb2 import TierEntry, TierManifest

BYTES_PER_COMMIT = 256 * MIB
SEGMENTS_PER_COMMIT = 64


class _Extent(NamedTuple):
    size: int
    next_offset: int


def upload_limit(log: PartitionLog) -> int:
    """Return the offset below which every record is committed and every transaction is decided for good."""
    # A mirror's failover aborts the transactions that are open at its compaction limit.
    return min(log.last_stable_offset, log.compaction_limit) if log.is_mirror else log.last_stable_offset


def plan_upload(log: PartitionLog, pointer: TierRecord) -> Plan | None:
    """Return the next upload, or None if there is nothing to upload."""
    ready = _ready(log)
    if _must_start_over(log, pointer, ready):
        start_offset = log.log_start_offset
        return Plan(
            start_offset, [each for each in ready if each.next_offset > start_offset], starts_over=True
        )
    new = [each for each in ready if each.next_offset > pointer.end_offset][:SEGMENTS_PER_COMMIT]
    if not new or log.log_start_offset > pointer.end_offset:
        return None
    count = sum(size <= BYTES_PER_COMMIT for size in accumulate(each.size for each in new))
    return Plan(pointer.end_offset, new[: max(count, 1)])


def is_all_uploaded(log: PartitionLog, pointer: TierRecord) -> bool:
    """Return whether the pointer has every record of the log, even those that are not committed yet."""
    covered = max(pointer.end_offset, log.log_start_offset)
    has_more = any(each.size and each.next_offset > covered for each in log.segments)
    return not has_more and plan_upload(log, pointer) is None


def plan_afresh(log: PartitionLog, pointer: TierRecord, *, erases: bool) -> Plan | None:
    """Return the upload that should replace a compacted log's objects although they are usable, or None.

    They are replaced with `erases`, and when they have twice the size of the log.
    """
    is_due = erases or pointer.size_bytes > 2 * log.size_bytes + MIB
    if not is_due or _must_start_over(log, pointer, _ready(log)):
        return None
    plan = plan_again(log, range(log.log_start_offset, pointer.end_offset))
    return None if plan is None else plan._replace(starts_over=True)


def with_later_objects(fresh: TierManifest, current: TierManifest) -> TierManifest | None:
    """Return a fresh upload together with what was uploaded beside it, or None if they do not meet."""
    later = current.objects[entry_number(current, fresh.end_offset) :]
    if not later:
        return fresh
    if later[0].base_offset != fresh.end_offset:
        return None
    return TierManifest(
        start_offset=fresh.start_offset,
        end_offset=current.end_offset,
        objects=[*fresh.objects, *later],
        epochs=[*fresh.epochs, *(each for each in current.epochs if each.start_offset >= fresh.end_offset)],
        compacted_end=max(fresh.compacted_end, current.compacted_end),
        markers_end=max(fresh.markers_end, current.markers_end),
        outcomes=current.outcomes,
        is_backup_only=True,
    )


def plan_again(log: PartitionLog, offsets: range) -> Plan | None:
    """Return an upload of these offsets in one piece, or None if the log's segments are not ready for it."""
    wanted = [it for it in _ready(log) if it.next_offset > offsets.start and it.base_offset < offsets.stop]
    return Plan(offsets.start, wanted) if wanted and wanted[-1].next_offset >= offsets.stop else None


def _ready(log: PartitionLog) -> list[Segment]:
    limit = upload_limit(log)
    return [it for it in log.sealed_segments() if it is not log.segments[-1] and it.next_offset <= limit]


def _must_start_over(log: PartitionLog, pointer: TierRecord, ready: Sequence[Segment]) -> bool:
    """Return whether what is in the bucket must be replaced by a copy of the whole log."""
    end_offset = ready[-1].next_offset if ready else 0
    if not pointer.is_backup_only:
        # A deletion can overtake the first pointer, which a backup's lease then keeps from following it.
        return follows_log_start(pointer) and pointer.end_offset < log.log_start_offset < end_offset
    if contradicts(log, pointer):
        return True
    if end_offset <= log.log_start_offset or end_offset < pointer.end_offset:
        return False
    if pointer.start_offset == pointer.end_offset or log.log_start_offset > pointer.end_offset:
        return True
    # A mirror stores batches that its source has compacted, which says nothing about its own earlier ones.
    compacted_end = log.compacted.cleaned_end if log.is_mirror else log.compacted.compacted_end
    # The backup may have records whose tombstones are gone.
    return end_offset > pointer.end_offset < max(compacted_end, log.compacted.dropped_end)


def is_manifest_stale(stored: TierManifest, pointer: TierRecord) -> bool:
    """Return whether the manifest lists an object that has been deleted, or has void records."""
    if not stored.objects:
        return False
    is_empty = pointer.start_offset == pointer.end_offset
    return (
        is_empty
        or stored.objects[0].end_offset <= pointer.start_offset
        or stored.end_offset > pointer.end_offset
    )


def retained_start(log: PartitionLog, manifest: TierManifest, now_ms: int, *, waits: bool = True) -> int:
    """Return the partition's start by the total retention, over its objects and then the rest of its log.

    Without `waits`, return where it would start if it had no known readers.
    """
    objects, end_offset = manifest.objects, manifest.end_offset
    first = sum(each.next_offset <= end_offset for each in log.segments)
    extents = [_Extent(each.frames_bytes, each.end_offset) for each in objects]
    # A segment that is partly uploaded counts as one byte, so that no record is counted twice.
    extents += [
        _Extent(1 if it.base_offset < end_offset else it.size, it.next_offset) for it in log.segments[first:]
    ]

    def since_ms(number: int) -> int:
        if number >= len(objects):
            return log.retained_since_ms(first + number - len(objects), now_ms)
        uploaded_ms = (_arrival_ms(objects[each]) for each in range(number, len(objects)))
        dated_ms = _dated_ms(objects[number], log.skipped_offsets)
        arrivals_ms = chain(uploaded_ms, log.arrivals_ms(first))
        return aging_since_ms(log.settings, dated_ms, arrivals_ms, now_ms=now_ms)

    count = count_unneeded(
        extents,
        since_ms,
        now_ms=now_ms,
        log_start_offset=manifest.start_offset,
        high_watermark=log.high_watermark,
        retention_ms=log.settings.retention_ms,
        retention_bytes=log.settings.retention_bytes,
        needed_from=log.needed_from,
        awaited_from=log.awaited_from if waits else NOTHING_NEEDED,
    )
    return extents[count - 1].next_offset if count else 0


def _arrival_ms(entry: TierEntry) -> int:
    """An earlier release has stored only the time of the upload, which came after the arrival."""
    return entry.arrival_ms or entry.upload_time_ms


def _dated_ms(entry: TierEntry, skipped: range) -> int:
    """Like `PartitionLog.dated_ms`, with the upload in place of the file's modification."""
    has_skipped = max(entry.base_offset, skipped.start) < min(entry.end_offset, skipped.stop)
    if has_skipped or entry.largest_timestamp_ms == NO_TIMESTAMP:
        return max(entry.largest_timestamp_ms, entry.upload_time_ms)
    return entry.largest_timestamp_ms


def released_offset(log: PartitionLog, manifest: TierManifest, now_ms: int) -> int:
    """Return the offset below which replicas need not keep the log, by the local retention."""

    def since_ms(number: int) -> int:  # a timestamp in the future must not keep a segment on the disks
        uploaded = manifest.objects[entry_number(manifest, log.segments[number].next_offset - 1)]
        return min(log.dated_ms(number), uploaded.upload_time_ms)

    count = count_unneeded(
        log.segments,
        since_ms,
        now_ms=now_ms,
        log_start_offset=log.log_start_offset,
        high_watermark=manifest.end_offset,
        retention_ms=max(log.settings.local_retention_ms, FOR_EVER),
        retention_bytes=max(log.settings.local_retention_bytes, FOR_EVER),
    )
    released = log.segments[count - 1].next_offset if count else 0
    return max(released, min(log.log_start_offset, manifest.end_offset))


def pending_bytes(log: PartitionLog, pointer: TierRecord) -> int:
    """Estimate how many bytes of the log are not in the bucket."""
    return sum(
        each.size
        * (each.next_offset - max(each.base_offset, pointer.end_offset))
        // (each.next_offset - each.base_offset)
        for each in log.segments
        if each.size and each.next_offset > pointer.end_offset
    )
