"""Evicts follower replicas' data from the page cache, to leave room for partitions that this broker leads."""

# With three replicas, two thirds of a broker's writes are follower copies, which consumers rarely read.
# Eviction also lets new writes reuse freed pages. In virtual machines that allocate memory on first use,
# touching a fresh page takes three times as long as the write itself.

from __future__ import annotations

from typing import NamedTuple

from streamkeep_broker.log.segment.segment import Segment
from streamkeep_common.limits import MIB
from streamkeep_common.seams import DiskFile

KEPT_BYTES = 4 * MIB
"""How many bytes at the end of a follower's log stay in the page cache.

Consumers read these bytes first if the follower becomes the leader.
"""

_STEP_BYTES = MIB
# Each MiB slows the flush by 0.1 ms, and a former leader may have its whole active segment cached.
_MOST_BYTES = 8 * MIB
"""After a flush, a follower evicts its older data from the page cache. This limits one such eviction."""


class Unread(NamedTuple):
    """A byte range of a follower's segment file, which no consumer reads and so need not stay cached."""

    file: DiskFile
    start: int
    end: int

    def evict(self) -> None:
        """Evict this byte range from the page cache. Call this after the range has been flushed. Blocking."""
        self.file.drop_cached(self.start, self.end)


def take_unread(segment: Segment) -> tuple[Unread, ...]:
    """Return the next byte range to evict from the page cache in a follower's active segment.

    The same range is not returned again, and the segment's last `KEPT_BYTES` are never included. Returns an
    empty tuple if the range would be smaller than 1 MiB.
    """
    start = segment.dropped_bytes
    end = min(segment.size - KEPT_BYTES, start + _MOST_BYTES)
    if end - start < _STEP_BYTES:
        return ()
    segment.dropped_bytes = end
    return (Unread(segment.file, start, end),)
