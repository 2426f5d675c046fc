"""Iterates over the stored batches (frames) of a segment file, for tasks in a child process. Blocking."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from streamkeep_broker.log.segment.files import LOG_SUFFIX, UNREADABLE, offset_path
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

    Raises OSError, or BadFrameError for an invalid, missing or unreadable batch.
    """
    base_offset, next_offset, size = segment
    if base_offset == next_offset and not size:  # a new segment's file is created by its first write
        return
    file = _SegmentReader(disk, offset_path(directory, base_offset, LOG_SUFFIX))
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


class _SegmentReader:
    """An open segment file that raises BadFrameError instead of OSError where the disk is unreadable.

    The error is converted here because callers cannot tell it from a failure to write their own output, which
    has the same errno but is not damage to the log.
    """

    def __init__(self, disk: Disk, path: Path) -> None:
        self._path = path
        try:
            with self._reporting_damage(0):
                self._file = disk.open(path)
        except FileNotFoundError as error:
            if disk.exists(path) or not disk.exists(path.parent):  # the whole log was deleted or moved
                raise
            # Retention may have removed it, so the task's caller checks that the log still has the segment.
            raise BadFrameError(0, f"{path.name} is missing") from error

    def read(self, position: int, size: int) -> bytes:
        with self._reporting_damage(position):
            return self._file.read(position, size)

    def close(self) -> None:
        self._file.close()

    @contextmanager
    def _reporting_damage(self, position: int) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            raise BadFrameError(position, f"{self._path.name} cannot be read: {error}") from error
