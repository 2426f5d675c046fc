"""Decides which batches of another copy may fill a hole in a log.

One leader writes each offset of an epoch once. So a batch whose offsets have its epoch in this log is the one
that was lost, and is committed if that was. Compaction breaks this equality, because each replica compacts by
itself. Two compacted logs are joined only where neither has forgotten what the other one relies on. Batches
that are compacted less far bring superseded values back, which is harmless while the log still has the
tombstones that follow them, and compacts that part again before it drops any.

This module performs no I/O.
"""

from __future__ import annotations

from typing import NamedTuple

from streamkeep_broker.log.compaction.extent import Extent
from streamkeep_broker.log.leader_epochs import LeaderEpochs
from streamkeep_broker.log.mending.holes import Hole
from streamkeep_common.records.compacted import part_of_frame
from streamkeep_common.records.frame import (
    COMPACTED,
    TOMBSTONES_DROPPED,
    TRANSACTIONAL,
    FrameHeader,
    unpack_verified,
)


class History(NamedTuple):
    """What one copy of a partition knows about its batches."""

    epochs: LeaderEpochs
    compacted: Extent | None
    """None if that is unknown."""
    high_watermark: int


class Target(NamedTuple):
    """The log that has the hole."""

    epochs: LeaderEpochs
    compacted: Extent
    high_watermark: int
    start_offset: int
    end_offset: int
    is_mirror: bool = False
    """A mirror needs its `cleaned_end` to tell which cuts it can survive, so that must never be lowered."""


class Filling(NamedTuple):
    """Consecutive batches that fit into the beginning of a hole."""

    frames: bytes
    base_offset: int
    next_offset: int
    compacted_end: int
    """The end of the records that may have superseded some of theirs, or 0 if they are not compacted."""
    cleaned_end: int
    """The offset below which the log is still free of superseded records once it has these batches."""
    refusal: str
    """Why the copy's next batch does not fit, or empty."""


def filling_of(frames: bytes, source: History, target: Target, hole: Hole) -> Filling:
    """Return the leading batches of `frames` that fit into the hole. Raises CorruptBatchError."""
    view, position, taken = memoryview(frames), 0, list[bytes]()
    base_offset = offset = hole.offset
    compacted_end, refusal = 0, ""
    while position < len(frames) and offset < hole.end_offset:
        header = unpack_verified(view, position)
        if hole.begins_log and not taken and header.base_offset < offset < header.next_offset:
            base_offset = offset = header.base_offset
        part = range(offset, min(header.next_offset, hole.end_offset))
        refusal = (
            _misfit(header, part)
            or _other_history(header, part, source, target, hole)
            or _unsafe_compaction(header, part, source, target, hole)
        )
        if refusal:
            break
        frame = frames[position : position + header.frame_bytes]
        taken.append(frame if _is_all(header, part) else part_of_frame(frame, header, part.start, part.stop))
        if header.leader_flags & COMPACTED and source.compacted is not None:
            compacted_end = source.compacted.compacted_end
        cleaned_end = _cleaned_end_with(part, source, target)
        target = target._replace(compacted=target.compacted._replace(cleaned_end=cleaned_end))
        position, offset = position + header.frame_bytes, part.stop
    return Filling(b"".join(taken), base_offset, offset, compacted_end, target.compacted.cleaned_end, refusal)


def _cleaned_end_with(part: range, source: History, target: Target) -> int:
    source_end = 0 if source.compacted is None else source.compacted.cleaned_end
    return min(target.compacted.cleaned_end, max(part.start, source_end))


def _is_all(header: FrameHeader, part: range) -> bool:
    return (header.base_offset, header.next_offset) == (part.start, part.stop)


def _misfit(header: FrameHeader, part: range) -> str:
    """Only a batch that compaction has merged may reach over the edge of a hole."""
    is_merged = header.leader_flags & COMPACTED and not header.attributes & TRANSACTIONAL
    if header.base_offset <= part.start < header.next_offset and (is_merged or _is_all(header, part)):
        return ""
    return "its batches begin at other offsets"


def _other_history(header: FrameHeader, part: range, source: History, target: Target, hole: Hole) -> str:
    own = target.epochs
    # The log has forgotten the epochs below its start, and nobody reads those records.
    readable = range(max(part.start, target.start_offset), part.stop)
    if readable and not own.at(readable[0]) == own.at(readable[-1]) == header.leader_epoch:
        return "its records are from another leader epoch"
    # Epochs that were rebuilt from the damaged log date a change within the hole to its end. A copy with the
    # unacknowledged tail of the earlier epoch would match those.
    end = hole.end_offset
    is_in_doubt = end < target.end_offset and own.at(end) != own.at(end - 1)
    if is_in_doubt and part.stop > source.high_watermark and source.epochs.at(end) != own.at(end):
        return "its records may never have been committed"
    return ""


def _unsafe_compaction(header: FrameHeader, part: range, source: History, target: Target, hole: Hole) -> str:
    own, other = target.compacted, source.compacted
    # Tombstones that the log had dropped within the hole come back with their values. Later ones do not.
    lacks_tombstones = own.dropped_end > max(hole.end_offset, 0 if other is None else other.cleaned_end)
    if lacks_tombstones or (target.is_mirror and _cleaned_end_with(part, source, target) < own.cleaned_end):
        return "it is compacted less far, so a deleted key could return"
    if header.leader_flags & COMPACTED:
        return _unsafe_removals(header, part, source, target)
    if header.attributes & TRANSACTIONAL and part.start < own.compacted_end:
        return "this log may have forgotten whether their transaction was aborted"
    return ""


def _unsafe_removals(header: FrameHeader, part: range, source: History, target: Target) -> str:
    """Check that the log can do without what compaction has removed from the batch."""
    if header.leader_flags & TOMBSTONES_DROPPED and part.stop > target.compacted.cleaned_end:
        return "it has dropped tombstones that this log still needs, so a deleted key could return"
    if source.compacted is None:
        return "it does not say how far it is compacted"
    last = source.compacted.compacted_end - 1
    # Either high watermark may be stale after a restart, and cannot advance until this log is mended.
    committed_end = max(target.high_watermark, min(source.high_watermark, target.end_offset))
    if last >= committed_end or source.epochs.at(last) != target.epochs.at(last):
        return "it was compacted in favor of records that are not committed in this log"
    return ""
