"""The interface to worker threads, which run blocking work one piece at a time, in order."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol, TypeVar

T = TypeVar("T")


class Worker(Protocol):
    """A thread that runs queued blocking functions in order. Use it only from the loop that started it."""

    def run(self, work: Callable[[], T]) -> asyncio.Future[T]:
        """Queue `work` after all earlier work. The future receives its result or exception.

        Cancelling the future discards the result, but does not stop the work.
        """
        ...

    async def close(self) -> None:
        """Finish the queued work, then stop the thread. Further work raises RuntimeError."""
        ...


class Workers(Protocol):
    """A factory for workers, each of which runs blocking functions outside the event loop."""

    def start(self, name: str) -> Worker:
        """Start a worker. `name` appears in thread listings."""
        ...
