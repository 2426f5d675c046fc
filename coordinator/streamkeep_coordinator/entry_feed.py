"""A bounded buffer of recent metadata log entries, for watchers: the processes that follow the log.

A watcher that falls behind the buffer gets a snapshot.
"""

from __future__ import annotations

import asyncio
from collections import deque

from streamkeep_common.limits import MIB
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry

MAX_ENTRIES = 10_000
MAX_BYTES = 16 * MIB
RESPONSE_ENTRIES = 500
RESPONSE_BYTES = 1 * MIB


class EntryFeed:
    """Buffers recent metadata log entries for the processes that follow the log (watchers).

    Watchers share the buffer, and each only keeps the index that it has reached.
    """

    def __init__(self, committed_index: int) -> None:
        self.committed_index = committed_index
        self.closed = False
        self._entries: deque[tuple[MetadataEntry, int]] = deque()
        self._bytes = 0
        self._moved = asyncio.Event()

    def append(self, entry: MetadataEntry, size: int) -> None:
        """Add the next committed entry, of `size` bytes, and wake the watchers."""
        assert entry.index == self.committed_index + 1, f"entry {entry.index} after {self.committed_index}"
        self.committed_index = entry.index
        self._entries.append((entry, size))
        self._bytes += size
        while len(self._entries) > MAX_ENTRIES or (self._bytes > MAX_BYTES and len(self._entries) > 1):
            self._bytes -= self._entries.popleft()[1]
        self._wake()

    def restart(self, committed_index: int) -> None:
        """Empty the buffer after a snapshot is installed, and continue from `committed_index`.

        Watchers that are behind that index will get a snapshot.
        """
        assert committed_index > self.committed_index, f"{committed_index} after {self.committed_index}"
        self.committed_index = committed_index
        self._entries.clear()
        self._bytes = 0
        self._wake()

    def close(self) -> None:
        """Close the feed at shutdown and wake the watchers so that they can notify their clients."""
        self.closed = True
        self._wake()

    def after(self, index: int) -> list[MetadataEntry] | None:
        """Return the entries after `index` that fit in one response, or None if they are no longer buffered.

        The list is empty if this coordinator has nothing after `index` yet. That includes the case of a
        watcher that has received newer committed entries from another coordinator.
        """
        first = self.committed_index - len(self._entries) + 1
        if index + 1 < first:
            return None
        found: list[MetadataEntry] = []
        size = 0
        for at in range(index + 1 - first, min(index + 1 - first + RESPONSE_ENTRIES, len(self._entries))):
            entry, entry_bytes = self._entries[at]
            if found and size + entry_bytes > RESPONSE_BYTES:
                break
            found.append(entry)
            size += entry_bytes
        return found

    async def wait_past(self, index: int, timeout_s: float) -> None:
        """Wait until an entry after `index` is committed, the timeout expires or the feed is closed."""
        if self.committed_index > index or self.closed:
            return
        try:
            async with asyncio.timeout(timeout_s):
                await self._moved.wait()
        except TimeoutError:
            return

    def _wake(self) -> None:
        self._moved.set()
        self._moved = asyncio.Event()
