"""The recent batches of a partition's evicted producers, packed so that their retries are still recognized.

A producer with one batch takes about 50 bytes here, a tenth of what it takes otherwise. This module performs
no I/O.
"""

from __future__ import annotations

import struct
from array import array
from bisect import bisect_left
from collections.abc import Sequence

_PRODUCER = struct.Struct("<iB")  # epoch, number of batches
_BATCH = struct.Struct("<iiqqq")  # StoredBatch
_APPEND_TIME = -1

Batches = Sequence[tuple[int, ...]]
"""The fields of a producer's `StoredBatch`es, oldest first."""


class _Generation:
    """Producers in the order of their arrival, with an index that is sorted by producer id."""

    __slots__ = ("ids", "newest_ms", "packed", "positions")

    def __init__(self) -> None:
        self.ids = array("q")
        self.positions = array("q")
        self.packed = bytearray()
        self.newest_ms = 0

    def put(self, producer_id: int, epoch: int, batches: Batches) -> None:
        at = bisect_left(self.ids, producer_id)
        if at < len(self.ids) and self.ids[at] == producer_id:
            self.positions[at] = len(self.packed)
        else:
            self.ids.insert(at, producer_id)
            self.positions.insert(at, len(self.packed))
        self.packed += _PRODUCER.pack(epoch, len(batches))
        for batch in batches:
            self.packed += _BATCH.pack(*batch)
        self.newest_ms = max(self.newest_ms, batches[-1][_APPEND_TIME])

    def get(self, producer_id: int) -> tuple[int, Batches] | None:
        at = bisect_left(self.ids, producer_id)
        if at == len(self.ids) or self.ids[at] != producer_id:
            return None
        epoch, count = _PRODUCER.unpack_from(self.packed, self.positions[at])
        start = self.positions[at] + _PRODUCER.size
        return epoch, list(_BATCH.iter_unpack(self.packed[start : start + count * _BATCH.size]))


class EvictedProducers:
    """Keeps each producer until the second call of `age` after it was added, or until it expires."""

    __slots__ = ("_current", "_oldest_ms", "_previous")

    def __init__(self) -> None:
        self._current = _Generation()
        self._previous = _Generation()
        self._oldest_ms = 0

    def __len__(self) -> int:
        return len(self._current.ids) + len(self._previous.ids)

    def add(self, producer_id: int, epoch: int, batches: Batches) -> None:
        self._current.put(producer_id, epoch, batches)

    def get(self, producer_id: int) -> tuple[int, Batches] | None:
        """Return the producer's epoch and batches, if they are known."""
        found = self._current.get(producer_id) or self._previous.get(producer_id)
        return found if found is not None and found[1][-1][_APPEND_TIME] >= self._oldest_ms else None

    def age(self) -> None:
        """Drop the producers that were added before the previous call."""
        self._previous, self._current = self._current, _Generation()

    def expire(self, oldest_ms: int) -> bool:
        """Ignore the producers that last wrote before `oldest_ms`, and return whether that is all of them."""
        self._oldest_ms = max(self._oldest_ms, oldest_ms)
        return max(self._current.newest_ms, self._previous.newest_ms) < self._oldest_ms
