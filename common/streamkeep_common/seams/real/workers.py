"""Worker threads, which run arbitrary work and return the results to the event loop.

A dedicated thread with a SimpleQueue costs about half as much as `run_in_executor`: it needs no concurrent
future chained to an asyncio one, and one wake-up delivers all results that are ready.
"""

from __future__ import annotations

import asyncio
import threading
from _queue import SimpleQueue  # gevent replaces the one in `queue`, even if it leaves threads alone.
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

T = TypeVar("T")


class _Job(NamedTuple):
    work: Callable[[], Any]
    future: asyncio.Future[Any]


class _Outcome(NamedTuple):
    future: asyncio.Future[Any]
    result: Any
    error: BaseException | None


class RealWorkers:
    """Implements `seams.Workers` with operating system threads."""

    def start(self, name: str) -> RealWorker:
        """Start a daemon thread, so that a hung disk cannot keep the process from exiting."""
        return RealWorker(name, asyncio.get_running_loop())


class RealWorker:
    """One thread and its queue; see `seams.Worker`."""

    def __init__(self, name: str, loop: asyncio.AbstractEventLoop) -> None:
        self._name = name
        self._loop = loop
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self._outcomes: deque[_Outcome] = deque()
        self._delivery_is_due = False
        self._ended: asyncio.Future[None] = loop.create_future()
        self._closing = False
        self._thread = threading.Thread(target=self._work_until_closed, name=name, daemon=True)
        self._thread.start()

    def run(self, work: Callable[[], T]) -> asyncio.Future[T]:
        if self._closing:
            raise RuntimeError(f"worker {self._name} is closed")
        future: asyncio.Future[T] = self._loop.create_future()
        self._jobs.put(_Job(work, future))
        return future

    async def close(self) -> None:
        if not self._closing:
            self._closing = True
            self._jobs.put(None)
        await asyncio.shield(self._ended)
        self._thread.join()  # reporting its exit was the thread's last action

    def _work_until_closed(self) -> None:
        while (job := self._jobs.get()) is not None:
            self._complete(_execute(job))
            del job  # an idle worker must not keep the last result alive
        self._complete(_Outcome(self._ended, None, None))

    def _complete(self, outcome: _Outcome) -> None:
        # No lock is needed. This thread appends before it reads the flag, and `_deliver` clears the flag
        # before it reads the queue. So if the flag is set, a scheduled `_deliver` will see this outcome.
        self._outcomes.append(outcome)
        if self._delivery_is_due:
            return
        self._delivery_is_due = True
        try:
            self._loop.call_soon_threadsafe(self._deliver)
        except RuntimeError:
            # The loop was closed while the work ran, so no caller is waiting for the result.
            self._jobs.put(None)

    def _deliver(self) -> None:
        self._delivery_is_due = False
        while self._outcomes:
            future, result, error = self._outcomes.popleft()
            if future.done():
                continue
            if error is None:
                future.set_result(result)
            else:
                future.set_exception(error)


def _execute(job: _Job) -> _Outcome:
    try:
        return _Outcome(job.future, job.work(), None)
    except StopIteration as error:
        # A future cannot hold StopIteration, which would end the awaiting coroutine.
        return _Outcome(job.future, None, RuntimeError(f"a function on a worker thread raised {error!r}"))
    except BaseException as error:
        return _Outcome(job.future, None, error)
