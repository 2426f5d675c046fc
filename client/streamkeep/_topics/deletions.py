"""Decides whether compaction may have dropped a tombstone before a reader has seen it. No I/O.

The evidence is that of a mirror link: a fetched batch says that tombstones or transaction markers were
dropped from it. That is harmless if the reader's lag is below their retention, or if the batch was compacted
before the reader began, because the deleted keys' older records were then gone too.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence


class DeletionWatch:
    """Follows the reads of one partition, from the offset `position` and the time `now_ms` on."""

    def __init__(
        self, position: int = 0, now_ms: int = 0, *, compacted_end: int = 0, current_ms: int = 0
    ) -> None:
        self.compacted_end = compacted_end
        """The offset below which the partition was compacted when the reader first began."""
        self._position = position
        self._written_ms = self._read_ms = current_ms
        """When the records that are written, and those below `_read_end`, were all that there were."""
        self._read_end = position
        self._drained_ms = now_ms
        self.lag_at_gap_ms: int | None = None
        """The reader's greatest possible lag when it met a suspicious gap. The caller resets it."""

    def read(
        self, batches: Sequence[Sequence[int]], position: int, dropped_end: int, now_ms: int, *, is_end: bool
    ) -> None:
        """Note a poll, which returned records with the offsets in `batches`, and has reached `position`."""
        start, end = max(self._position, self.compacted_end), min(position, dropped_end)
        if start < end and sum(bisect_left(it, end) - bisect_left(it, start) for it in batches) < end - start:
            self.lag_at_gap_ms = now_ms - self._read_ms
        if is_end:
            # Silence may be a lost connection, and records may have waited ever since the previous poll.
            if position > self._position:
                self._read_end, self._read_ms = position, self._drained_ms
            self._drained_ms = now_ms
        self._position = position

    def written(self, end: int) -> int:
        """Note that the records below `end` are written. Return the last time when they were up to date."""
        if end >= self._read_end:
            self._written_ms = self._read_ms
        return self._written_ms
