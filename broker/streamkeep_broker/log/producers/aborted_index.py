"""The aborted transactions of one partition, searchable by offset range.

This module performs no I/O.
"""

# An entry takes 32 bytes of memory until retention or compaction removes the transaction's records. On disk,
# each producer snapshot stores the entries of one segment.

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from streamkeep_common.records.markers import AbortedRanges

NO_ABORT = -1


class AbortedTransaction(NamedTuple):
    """An aborted transaction in the index of aborted transactions."""

    producer_id: int
    first_offset: int
    marker_offset: int
    stable_offset: int
    """An offset below which no transaction that ended after this one starts.

    A search for aborted transactions that start below this offset can therefore stop at this entry.
    """


_WIDTH = len(AbortedTransaction._fields)
_MARKER = AbortedTransaction._fields.index("marker_offset")


class AbortedIndex:
    """The aborted transactions of one partition, in the order of their abort markers."""

    __slots__ = ("_values", "forgotten_end")

    def __init__(self, entries: Iterable[AbortedTransaction] = ()) -> None:
        self._values = array("q", (value for entry in entries for value in entry))
        self.forgotten_end = 0
        """The offset after the abort marker of the last transaction that was dropped from this index."""

    def __len__(self) -> int:
        return len(self._values) // _WIDTH

    def add(self, entry: AbortedTransaction) -> None:
        self._values.extend(entry)

    def since(self, offset: int) -> Iterator[AbortedTransaction]:
        """Yield the aborted transactions whose marker is at `offset` or later."""
        for start in range(self._count_before(offset) * _WIDTH, len(self._values), _WIDTH):
            yield AbortedTransaction(*self._values[start : start + _WIDTH])

    def overlapping(self, from_offset: int, to_offset: int) -> AbortedRanges:
        """Return the aborted transactions that overlap the offsets from `from_offset` to `to_offset` - 1."""
        if not self._values:
            return ()
        found = []
        for entry in self.since(from_offset):
            if entry.first_offset < to_offset:
                found.append((entry.producer_id, entry.first_offset, entry.marker_offset))
            if entry.stable_offset >= to_offset:
                break
        return found

    def last_marker_before(self, offset: int) -> int:
        """Return the offset of the last abort marker below `offset`, or NO_ABORT if none exists."""
        count = self._count_before(offset)
        return self._marker_offset(count - 1) if count else NO_ABORT

    def forget_before(self, offset: int) -> None:
        """Forget the aborted transactions whose marker is below `offset`."""
        if count := self._count_before(offset):
            self.forgotten_end = self._marker_offset(count - 1) + 1
            del self._values[: count * _WIDTH]

    def _count_before(self, offset: int) -> int:
        return bisect_left(range(len(self)), offset, key=self._marker_offset)

    def _marker_offset(self, number: int) -> int:
        return self._values[number * _WIDTH + _MARKER]
