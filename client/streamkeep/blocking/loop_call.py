"""Runs a coroutine on another thread's event loop and waits for it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from streamkeep.blocking.latch import Latch
from streamkeep_common.tasks import start_task

T = TypeVar("T")


def call_on(
    loop: asyncio.AbstractEventLoop,
    work: Callable[[], Coroutine[Any, Any, T]],
    timeout_s: float = float("inf"),
) -> T:
    """Run a coroutine on the loop and return its result.

    The coroutine is cancelled if the wait ends early, by TimeoutError or Ctrl-C.
    """
    call = _LoopCall(work)
    try:
        loop.call_soon_threadsafe(call.begin)
        return call.outcome(timeout_s)
    except BaseException:
        loop.call_soon_threadsafe(call.cancel)
        raise


class _LoopCall(Generic[T]):
    """A coroutine that runs on an event loop while another thread waits for its result.

    The coroutine object is created on the loop's thread, so that Ctrl-C in the waiting thread cannot leave
    behind a coroutine that is never awaited.
    """

    def __init__(self, work: Callable[[], Coroutine[Any, Any, T]]) -> None:
        self._work = work
        self._task: asyncio.Task[T] | None = None
        self._ended = Latch()

    def outcome(self, timeout_s: float) -> T:
        """Wait for the result. Called by the waiting thread."""
        if not self._ended.wait(timeout_s):
            raise TimeoutError
        assert self._task is not None, "the task has finished"
        return self._task.result()

    def begin(self) -> None:
        """Start the coroutine as a task. This must be called on the event loop's thread."""
        self._task = start_task(self._run())
        self._task.add_done_callback(lambda _ended: self._ended.open())

    async def _run(self) -> T:
        """Call the work within its task, so that the waiting thread also gets the error of a wrong call."""
        return await self._work()

    def cancel(self) -> None:
        """Cancel the coroutine's task, if it has started. This must be called on the event loop's thread."""
        if self._task is not None:
            self._task.cancel()
