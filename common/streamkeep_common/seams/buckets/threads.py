"""The threads on which a bucket's blocking requests run."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeVar

from streamkeep_common.seams.workers import Worker, Workers

T = TypeVar("T")

_CLOSE_TIMEOUT_S: Final = 2.0


class RequestThreads:
    """Starts a thread whenever all are busy, up to `limit`, so that a slow request holds up no other."""

    def __init__(self, workers: Workers, *, limit: int) -> None:
        self._workers = workers
        self._limit = limit
        self._queued: dict[Worker, int] = {}

    async def run(self, work: Callable[[], T]) -> T:
        """Run `work` on the least busy thread. If this is cancelled, the work still runs to its end."""
        if all(self._queued.values()) and len(self._queued) < self._limit:
            self._queued[self._workers.start("bucket")] = 0
        worker = min(self._queued, key=self._queued.__getitem__)

        def ended(future: asyncio.Future[T]) -> None:
            self._queued[worker] -= 1
            future.exception()  # marks it as retrieved, in case the caller was cancelled

        running = worker.run(work)
        self._queued[worker] += 1
        running.add_done_callback(ended)
        return await asyncio.shield(running)

    async def close(self) -> None:
        with suppress(TimeoutError):  # A hung request must not keep the process from stopping.
            async with asyncio.timeout(_CLOSE_TIMEOUT_S):
                await asyncio.gather(*(worker.close() for worker in self._queued))
