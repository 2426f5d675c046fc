"""The acquisition locks that one share session has in one topic, as ranges. This module performs no I/O."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterator
from typing import NamedTuple


class Lock(NamedTuple):
    """The offsets from `start` up to `end`, which a consumer holds until the monotonic time `expires_s`."""

    partition: int
    start: int
    end: int
    delivery_count: int
    expires_s: float


class Locks:
    """Locks that do not overlap, ordered by partition and offset."""

    def __init__(self) -> None:
        self.record_count = 0
        self.next_expiry_s = math.inf
        """No lock expires before this time."""
        self._locks: list[Lock] = []

    def __iter__(self) -> Iterator[Lock]:
        return iter(self._locks)

    def add(self, lock: Lock) -> None:
        insort(self._locks, lock)
        self.record_count += lock.end - lock.start
        self.next_expiry_s = min(self.next_expiry_s, lock.expires_s)

    def covers(self, partition: int, start: int, end: int) -> bool:
        """Return whether every offset from `start` up to `end` is locked."""
        found = self._locks[self._overlapping(partition, start, end)]
        return sum(min(each.end, end) - max(each.start, start) for each in found) == end - start

    def remove(self, partition: int, start: int, end: int) -> list[Lock]:
        """Unlock offsets, which must all be locked, and return their locks."""
        where, kept = self._overlapping(partition, start, end), []
        removed = self._locks[where]
        if removed[0].start < start:
            kept.append(removed[0]._replace(end=start))
            removed[0] = removed[0]._replace(start=start)
        if removed[-1].end > end:
            kept.append(removed[-1]._replace(start=end))
            removed[-1] = removed[-1]._replace(end=end)
        self._locks[where] = kept
        self.record_count -= end - start
        return removed

    def remove_if(self, is_chosen: Callable[[Lock], bool]) -> list[Lock]:
        removed = [each for each in self._locks if is_chosen(each)]
        self._locks = [each for each in self._locks if not is_chosen(each)]
        self.record_count -= sum(each.end - each.start for each in removed)
        self.next_expiry_s = min((each.expires_s for each in self._locks), default=math.inf)
        return removed

    def _overlapping(self, partition: int, start: int, end: int) -> slice:
        low = bisect_right(self._locks, (partition, start), key=lambda each: (each.partition, each.end))
        return slice(low, bisect_left(self._locks, (partition, end), low))
