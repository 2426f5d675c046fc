"""Tracks the unflushed data of logs that acknowledge without a flush (durability `os`).

These logs are flushed whenever a few MiB have accumulated. Otherwise they would all be flushed together every
few seconds, and that long flush would delay every request that waits for the same disk. If the logs grow
faster than the disk can write, their producers have to wait.

This module performs no I/O.
"""

from __future__ import annotations

from typing import Final, Generic, TypeVar

from streamkeep_common.limits import MIB

L = TypeVar("L")

DUE_BYTES: Final = 4 * MIB
"""How many bytes may be appended to a disk's `durability=os` logs before a flush is requested."""
# A disk that writes 100 MB/s flushes this amount in 0.3 s.
DEEP_BYTES: Final = 32 * MIB
"""The number of unflushed bytes on a disk at which producers must start waiting for flushes."""


class Backlog(Generic[L]):
    """Counts the bytes on one disk that were acknowledged without a flush, and decides when to flush them."""

    def __init__(self) -> None:
        self._unflushed: dict[L, int] = {}
        self._being_flushed: dict[L, int] = {}
        self._unrequested: dict[L, None] = {}
        """The logs that were written since a flush was last requested for them."""
        self._unrequested_bytes = 0
        self._size_bytes = 0

    def is_deep(self) -> bool:
        """Return whether at least `DEEP_BYTES` are unflushed, so that producers must wait for flushes."""
        return self._size_bytes >= DEEP_BYTES

    def add(self, log: L, size: int) -> list[L]:
        """Record an append of `size` bytes to the log, and return the logs that should be flushed now."""
        # Flushes are requested once per `DUE_BYTES`, or on every append while producers are made to wait.
        self._unflushed[log] = self._unflushed.get(log, 0) + size
        self._size_bytes += size
        self._unrequested[log] = None
        self._unrequested_bytes += size
        if self._unrequested_bytes < DUE_BYTES and not self.is_deep():
            return []
        asked, self._unrequested, self._unrequested_bytes = list(self._unrequested), {}, 0
        return asked

    def begin(self, log: L) -> None:
        """Record the start of a flush that covers the log's current contents."""
        if log in self._unflushed:
            self._being_flushed[log] = self._unflushed.pop(log)

    def end(self) -> None:
        """Record that the running flush has ended."""
        self._size_bytes -= sum(self._being_flushed.values())
        self._being_flushed.clear()

    def forget(self, log: L) -> None:
        """Stop tracking a log that no longer needs to be flushed."""
        self._size_bytes -= self._unflushed.pop(log, 0)
        self._unrequested.pop(log, None)
