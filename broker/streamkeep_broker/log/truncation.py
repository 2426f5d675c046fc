"""Crash-safe truncation of the tail of a log, by whole batches and whole segments. Blocking.

Recovery reports corruption if data is missing below the recovery point or from a sealed segment, which is one
that has its final index file. Two changes must therefore be durable before any batch is removed. The caller
lowers the checkpointed recovery point and high watermark, and this module unseals the affected segments. A
crash during the truncation then looks like a loss of unflushed writes, which recovery handles.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from streamkeep_broker.log.read import corrupt, segment_number
from streamkeep_broker.log.segment.files import (
    INDEX_SUFFIX,
    OPEN_INDEX_SUFFIX,
    SEGMENT_SUFFIXES,
    TIME_INDEX_SUFFIX,
    offset_path,
)
from streamkeep_broker.log.segment.frame_walk import BadFrameError, FrameWalk
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.log.segment.segment_files import is_sealed, load_index
from streamkeep_common.seams import Disk


class TruncationPoint(NamedTuple):
    """Where to truncate a log: a segment's base offset, a byte position in it, and the new log end offset."""

    base_offset: int
    position: int
    end_offset: int


def find_truncation_point(
    disk: Disk, segments: Sequence[Segment], offset: int, *, interval_bytes: int
) -> TruncationPoint:
    """Find where to truncate so that no batch extends past `offset`. Raises CorruptLogError or OSError."""
    segment = segments[segment_number(segments, offset)]
    try:
        index = segment.index or load_index(disk, segment, interval_bytes=interval_bytes)[0]
        walk = FrameWalk(segment.file, end=segment.size)
        for frame in walk.frames(index.offsets.floor(offset).position):
            header = frame.header
            if header.next_offset > offset:
                return TruncationPoint(segment.base_offset, frame.position, header.base_offset)
    except BadFrameError as bad:
        raise corrupt(segment, bad.position, bad.reason) from bad
    return TruncationPoint(segment.base_offset, segment.size, segment.next_offset)


def truncate_segments(
    disk: Disk, segments: Sequence[Segment], cut: TruncationPoint, *, synced_end_offset: int
) -> None:
    """Remove everything after the position `cut` from the log's files. Raises OSError.

    The caller must run log recovery afterwards, to rebuild the log's in-memory state.
    """
    directory = segments[0].path.parent
    kept = [segment for segment in segments if segment.base_offset < cut.base_offset]
    touched = segments[len(kept) :]
    for segment in kept:
        if segment.next_offset > synced_end_offset:  # this descriptor still reports write errors
            segment.file.sync()
    _unseal(disk, touched)
    last, *gone = touched
    for segment in reversed(gone):
        for suffix in SEGMENT_SUFFIXES:
            disk.remove_file(offset_path(directory, segment.base_offset, suffix))
    for suffix in (OPEN_INDEX_SUFFIX, TIME_INDEX_SUFFIX):
        disk.remove_file(offset_path(directory, last.base_offset, suffix))
    last.file.truncate(cut.position)
    last.file.sync()
    disk.sync_directory(directory)


def _unseal(disk: Disk, segments: Sequence[Segment]) -> None:
    directory = segments[0].path.parent
    sealed = [segment for segment in segments if is_sealed(disk, directory, segment.base_offset)]
    for segment in sealed:
        disk.remove_file(offset_path(directory, segment.base_offset, INDEX_SUFFIX))
    if sealed:
        disk.sync_directory(directory)
