"""Lists a span's sleeping jobs in the order in which they are due. This module performs no I/O."""

from __future__ import annotations

from array import array
from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace

from streamkeep_broker.groups.queues.spans import MAX_WIDTH, WIDTH_BITS

_NO_KEY = 2**64 - 1


@dataclass(slots=True)
class SpanIndex:
    """The due times and offsets of the `limit` earliest jobs that were added, in eight bytes each.

    It is kept only in memory, because rereading the span gives it back.
    """

    base: int
    limit: int
    _keys: array[int] = field(default_factory=lambda: array("Q"))
    _first_omitted: int = _NO_KEY

    def __len__(self) -> int:
        return len(self._keys)

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return self._jobs(self._keys)

    @property
    def is_whole(self) -> bool:
        """Whether it lists every job that was added and not taken."""
        return self._first_omitted == _NO_KEY

    @property
    def next_ms(self) -> int:
        """The earliest due time, even if its job is omitted."""
        return (self._keys[0] if self._keys else self._first_omitted) >> WIDTH_BITS

    @property
    def first_offset(self) -> int:
        return self.base + min(key % MAX_WIDTH for key in self._keys)

    def copy(self) -> SpanIndex:
        return replace(self, _keys=self._keys[:])

    def add(self, due_ms: int, offset: int) -> None:
        if (key := due_ms << WIDTH_BITS | offset - self.base) < self._first_omitted:
            insort(self._keys, key)
            if len(self._keys) > self.limit:
                self._first_omitted = self._keys.pop()

    def count_due(self, now_ms: int) -> int:
        return bisect_left(self._keys, now_ms + 1 << WIDTH_BITS)

    def first_after(self, now_ms: int) -> int | None:
        """Return the earliest listed due time that has not come."""
        count = self.count_due(now_ms)
        return self._keys[count] >> WIDTH_BITS if count < len(self._keys) else None

    def take(self, count: int) -> list[tuple[int, int]]:
        """Remove the earliest jobs, and return the due time and the offset of each."""
        taken = list(self._jobs(self._keys[:count]))
        del self._keys[:count]
        return taken

    def _jobs(self, keys: Iterable[int]) -> Iterator[tuple[int, int]]:
        return ((key >> WIDTH_BITS, self.base + key % MAX_WIDTH) for key in keys)
