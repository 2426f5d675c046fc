"""A priority queue of timers, with at most one timer for each key."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import heapify, heappop, heappush


class Timers:
    """Holds at most one timer for each key, in memory only. An operator rebuilds its timers from its
    state."""

    def __init__(self) -> None:
        self._due: dict[bytes, int] = {}
        self._heap: list[tuple[int, bytes]] = []

    def __len__(self) -> int:
        return len(self._due)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._due)

    def set(self, key: bytes, time: int | None) -> None:
        """Replace the key's timer. None cancels it."""
        if time is None:
            self._due.pop(key, None)
        elif self._due.get(key) != time:
            self._due[key] = time
            heappush(self._heap, (time, key))
            if len(self._heap) > 2 * len(self._due) + 64:  # Replaced entries must not pile up.
                self._heap = [(due, each) for each, due in self._due.items()]
                heapify(self._heap)

    def may_be_due(self, time: int) -> bool:
        """Return whether a timer may be due at `time`. A replaced or cancelled timer can cause a false
        positive."""
        return bool(self._heap) and self._heap[0][0] <= time

    def earliest(self) -> int | None:
        """Return a time before which no timer is due, or None if there is no timer."""
        return self._heap[0][0] if self._due else None

    def pop_due(self, time: int) -> Iterator[tuple[int, bytes]]:
        """Remove and yield the timers due at or before `time`, including those set during the iteration."""
        while self._heap and self._heap[0][0] <= time:
            due, key = heappop(self._heap)
            if self._due.get(key) == due:
                del self._due[key]
                yield due, key
