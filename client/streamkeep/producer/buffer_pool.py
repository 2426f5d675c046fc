"""Limits the bytes that records occupy between `send` and their acknowledgement."""

from __future__ import annotations

import asyncio

from streamkeep_common.limits import KIB

_ORDINARY_BYTES = 64 * KIB
_LEAST_ORDINARY_RECORDS = 4
"""The minimum number of typical records that the buffer is assumed to hold. For a small buffer, the assumed
record size shrinks to match.
"""


class BufferPool:
    """Accounts for the producer's buffer space, without allocating any memory.

    `send` calls get space in arrival order, so that small records cannot starve a large one. To keep that
    order, a call that has to wait must hold the lock `self.line` until it has taken its space.
    """

    def __init__(self, capacity_bytes: int) -> None:
        self.capacity_bytes = capacity_bytes
        self.used_bytes = 0
        self.line = asyncio.Lock()
        self._ordinary_bytes = min(_ORDINARY_BYTES, capacity_bytes // _LEAST_ORDINARY_RECORDS)
        self._waiter: asyncio.Future[None] | None = None

    @property
    def has_room(self) -> bool:
        """Whether the buffer has space for a typical record (64 KiB, or less in a small buffer) and no `send`
        is waiting for space.
        """
        return not self.line.locked() and self.used_bytes + self._ordinary_bytes <= self.capacity_bytes

    def take(self, size: int) -> bool:
        """Reserve `size` bytes if they are free, and return whether they were. A request above the capacity
        never succeeds.
        """
        if self.used_bytes + size > self.capacity_bytes:
            return False
        self.used_bytes += size
        return True

    def give(self, size: int) -> None:
        """Free `size` bytes."""
        self.used_bytes -= size
        assert self.used_bytes >= 0, "more bytes were given back than taken"
        self.wake()

    async def freed(self) -> None:
        """Wait until some bytes are freed, possibly too few. The caller must hold `self.line`, the lock on
        which senders queue for space.
        """
        assert self.line.locked(), "only one sender may wait for buffer space at a time"
        self._waiter = asyncio.get_running_loop().create_future()
        await self._waiter

    def wake(self) -> None:
        """Wake the `send` call that is waiting for buffer space, so that it checks again."""
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
