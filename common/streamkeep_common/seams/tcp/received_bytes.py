"""Holds what a connection has received until it is read. This module performs no I/O."""

from __future__ import annotations

from collections import deque
from typing import Final

from streamkeep_common.limits import KIB

SMALL_CHUNK_BYTES: Final = 2 * KIB
"""Smaller neighbors are joined, or a peer that sends single bytes would cost dozens of times their size."""


class ReceivedBytes:
    """A queue of bytes. It keeps the chunks in which they arrived, so `take` copies each byte only once."""

    __slots__ = ("_chunks", "_taken", "size")

    def __init__(self) -> None:
        self.size = 0
        self._chunks: deque[bytes] = deque()
        self._taken = 0
        """How much of the first chunk is no longer in the queue."""

    def add(self, chunk: bytes) -> None:
        chunks = self._chunks
        self.size += len(chunk)
        if chunks and len(chunks[-1]) + len(chunk) < SMALL_CHUNK_BYTES:
            chunks[-1] += chunk
        else:
            chunks.append(chunk)

    def take(self, size: int) -> bytes:
        """Remove and return the first `size` bytes, which must be in the queue."""
        if not size:
            return b""
        first, start = self._chunks[0], self._taken
        self.size -= size
        self._taken = end = start + size
        if end < len(first):
            return first[start:end]
        if end > len(first):
            return self._join(start)
        self._taken = 0
        return self._chunks.popleft()[start:]

    def _join(self, start: int) -> bytes:
        """Return the bytes from `start` up to `_taken`, and drop the chunks that they exhaust."""
        views = []
        while self._chunks and self._taken >= len(self._chunks[0]):
            self._taken -= len(self._chunks[0])
            views.append(memoryview(self._chunks.popleft())[start:])
            start = 0
        return b"".join((*views, memoryview(self._chunks[0])[: self._taken]) if self._taken else views)
