"""Batches linearizable reads, and completes them using Raft's ReadIndex protocol (Raft thesis 6.4).

One ReadIndex request is in flight at a time, and all reads that arrive in the meantime share the next one. A
request can be lost, so an unanswered one is retried. A late response to the original request is still
accepted, because over a slow network every response may arrive after the retry.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable
from random import Random

ASK_AGAIN_TICKS = 4
_CONTEXT_BITS = 62

Batch = list[asyncio.Future[None]]


class Reads:
    """Tracks pending linearizable reads.

    Request ids (contexts) start at a random number, so that responses meant for an earlier process never
    match.
    """

    def __init__(self, rng: Random) -> None:
        self._context = rng.getrandbits(_CONTEXT_BITS)
        self._new: Batch = []
        self._asked: dict[int, tuple[int, Batch]] = {}
        self._overdue: dict[int, Batch] = {}
        self._confirmed: list[tuple[int, int, Batch]] = []
        self._ticks = 0

    @property
    def is_asking(self) -> bool:
        """Whether a ReadIndex request should be sent: reads are queued and no request is in flight."""
        return bool(self._new) and not self._asked

    def add(self) -> asyncio.Future[None]:
        """Return a cancellable future that completes once everything committed so far has been applied."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._new.append(future)
        return future

    def ask(self, read: Callable[[int], None]) -> None:
        """Send one ReadIndex request for all queued reads, by calling `read` with a new request id.

        `read` raises if no leader is known, and the reads then stay queued.
        """
        self._new = [future for future in self._new if not future.done()]
        if self._new:
            read(self._context + 1)
            self._context += 1
            self._asked[self._context] = (self._ticks, self._new)
            self._new = []

    def confirm(self, context: int, index: int, applied_index: int) -> None:
        """Handle the response to the ReadIndex request with the id `context`.

        The reads that share that request complete once the log is applied up to `index`.
        """
        _, batch = self._asked.pop(context, (0, self._overdue.pop(context, [])))
        if batch:
            heapq.heappush(self._confirmed, (index, context, batch))
            self.applied(applied_index)

    def applied(self, index: int) -> None:
        """Complete the reads that are waiting for entries up to `index`."""
        while self._confirmed and self._confirmed[0][0] <= index:
            for future in heapq.heappop(self._confirmed)[2]:
                if not future.done():
                    future.set_result(None)

    def tick(self) -> None:
        """Requeue the reads whose request has been in flight for too long."""
        self._ticks += 1
        late = [each for each, (asked, _) in self._asked.items() if self._ticks - asked >= ASK_AGAIN_TICKS]
        for context in late:
            self._overdue[context] = self._asked.pop(context)[1]
            self._new += self._overdue[context]
        for context in [each for each, batch in self._overdue.items() if all(read.done() for read in batch)]:
            del self._overdue[context]

    def ask_again(self) -> None:
        """Requeue the reads in flight after a leader change, because their response may never arrive."""
        self._new = [*(each for _, batch in self._asked.values() for each in batch), *self._new]
        self._asked.clear()
        self._overdue.clear()

    def fail(self, make_error: Callable[[], Exception]) -> None:
        """Fail all pending reads."""
        batches = [self._new, *(batch for _, batch in self._asked.values())]
        batches += [batch for _, _, batch in self._confirmed]
        self._new, self._asked, self._confirmed = [], {}, []
        for future in (future for batch in batches for future in batch if not future.done()):
            future.set_exception(make_error())
