"""Iterates over the stored batches (frames) of a segment file, for tasks in a child process. Blocking."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

from streamkeep_broker.log.segment.files import LOG_SUFFIX, offset_path
from streamkeep_broker.log.segment.frame_walk import SCAN_CHUNK_BYTES, BadFrameError, Frame, FrameWalk
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_common.seams import Disk

Pace = Callable[[int], None]
"""A callback that a task calls with the number of bytes read or written. It may sleep to throttle the task.
"""

SegmentFile = tuple[int, int, int]
"""A segment's base offset, end offset and size in bytes, in a form that can be sent to a child process."""


def file_of(segment: Segment) -> SegmentFile:
    """Return the segment's base offset, end offset and size, which suffice to read its file."""
    return segment.base_offset, segment.next_offset, segment.size


def frames_of(
    disk: Disk, directory: Path, segment: SegmentFile, pace: Pace
) -> Iterator[tuple[FrameWalk, Frame]]:
    """Yield each batch in a segment file, paired with the `FrameWalk` through which its records can be read.

    Raises OSError, or BadFrameError for an invalid or missing batch.
    """
    base_offset, next_offset, size = segment
    file = disk.open(offset_path(directory, base_offset, LOG_SUFFIX))
    try:
        walk = FrameWalk(file, end=size, chunk_bytes=SCAN_CHUNK_BYTES)
        expected = base_offset
        for frame in walk.frames(0):
            if frame.header.base_offset != expected:
                raise BadFrameError(frame.position, f"expected a frame at offset {expected}", frame.header)
            yield walk, frame
            expected = frame.header.next_offset
            pace(frame.header.frame_bytes)
        if expected != next_offset:
            raise BadFrameError(size, f"the segment ends at offset {expected}, not at {next_offset}")
    finally:
        file.close()
