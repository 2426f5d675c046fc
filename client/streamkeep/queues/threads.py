"""Runs blocking work for a queue's handlers in threads, and keeps track of work that cannot be cancelled."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextvars
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, TypeVar

from streamkeep_common.platforms import queue_between_threads

T = TypeVar("T")
Handler = Callable[[Any], object]
_Work = Callable[[], object]
_Ending = asyncio.Future[tuple[Any, BaseException | None]]


class HandlerThread:
    """Waits for one blocking function or future at a time. The thread starts on first use, and is a daemon
    thread, so a stuck handler cannot keep the process alive.
    """

    def __init__(self) -> None:
        self.call: _Ending | None = None
        """The latest work. It can outlast a wait for it that was cancelled."""
        self._calls: SimpleQueue[tuple[_Work, _Ending] | None] | None = None

    async def run(self, function: Callable[[], T]) -> T:
        """Run `function` in the thread, with a copy of the current context, and return its result."""
        if self._calls is None:
            self._calls = queue_between_threads()
            threading.Thread(
                target=_serve, args=[self._calls], name="streamkeep-handler", daemon=True
            ).start()
        self.call = asyncio.get_running_loop().create_future()
        self._calls.put((partial(contextvars.copy_context().run, function), self.call))
        result: T = await _outcome(self.call)
        return result

    async def wait_for(self, future: concurrent.futures.Future[Any]) -> object:
        """Return the future's result. If this call is cancelled, so is the future, unless it has started."""
        # asyncio.wrap_future would raise the future's SystemExit in the event loop, and drop a StopIteration.
        call = self.call = asyncio.get_running_loop().create_future()
        future.add_done_callback(lambda _future: _report(future.result, call))
        try:
            return await _outcome(call)
        finally:
            future.cancel()

    def close(self) -> None:
        if self._calls is not None:
            self._calls.put(None)


def as_failure(error: BaseException) -> Exception:
    """Return an exception that fails one job. SystemExit and the like would stop the event loop instead."""
    if isinstance(error, Exception):
        return error
    failure = RuntimeError(f"the handler raised {error!r}")
    failure.__cause__ = error
    return failure


async def _outcome(call: _Ending) -> Any:
    result, error = await asyncio.shield(call)
    if error is not None:
        raise as_failure(error)
    return result


def _serve(calls: SimpleQueue[tuple[_Work, _Ending] | None]) -> None:
    while (call := calls.get()) is not None:
        _report(*call)
        del call  # An idle thread must not keep its last job in memory.


def _report(function: _Work, call: _Ending) -> None:
    outcome: tuple[object, BaseException | None]
    try:
        outcome = function(), None
    except BaseException as error:
        outcome = None, error
    with suppress(RuntimeError):  # The loop has been closed, and the job released.
        call.get_loop().call_soon_threadsafe(call.set_result, outcome)
