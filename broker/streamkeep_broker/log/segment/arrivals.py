"""Reads when a segment's batches arrived.

The leader stamps each batch with its append time, and replicas copy those bytes. Arrival therefore needs no
state of its own, and is the same after a restart, a failover or a move. Append times rise with the offsets
unless a clock was wrong, so the first and the last batch stand for the whole segment.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from streamkeep_broker.log.segment.frame_walk import BadFrameError, FrameWalk
from streamkeep_broker.log.segment.segment import Arrivals, Segment
from streamkeep_broker.log.segment.segment_files import read_index
from streamkeep_common.seams import Disk


def arrivals_reader(disk: Disk, segment: Segment) -> Callable[[], Arrivals]:
    """Return a blocking function that reads the arrivals of a segment as it is now. It must not be empty.

    The function may run on a thread while the segment grows. It raises OSError or FileClosedError.
    """
    assert segment.size, "an empty segment has no arrivals"
    position = None if segment.index is None else segment.index.offsets.last.position
    return partial(_read, disk, segment, segment.size, position)


def _read(disk: Disk, segment: Segment, size: int, last_indexed: int | None) -> Arrivals:
    if last_indexed is None:
        index = read_index(disk, segment.path.parent, segment.base_offset, size)
        if index is None:
            return _by_modification(disk, segment, size)
        last_indexed = index.offsets.last.position
    walk = FrameWalk(segment.file, end=size)
    try:
        first, last = walk.frame(0), max(walk.frames(last_indexed))
    except BadFrameError:  # reads and the scrubber report the damage
        return _by_modification(disk, segment, size)
    return Arrivals(first.header.append_time_ms, last.header.append_time_ms, size)


def _by_modification(disk: Disk, segment: Segment, size: int) -> Arrivals:
    """No batch has arrived later than its file was written."""
    modified_ms = disk.modified_ms(segment.path)
    return Arrivals(modified_ms, modified_ms, size)
