"""Tracks the tasks, threads and connections of one in-process server, so that it can be killed like a
process.

An asyncio task belongs to the server whose code started it, which a context variable identifies.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from streamkeep_common.seams import Worker
from streamkeep_common.seams.memory.disk import MemoryDisk
from streamkeep_common.seams.memory.network import MemoryNetwork
from streamkeep_common.seams.real.workers import RealWorkers
from streamkeep_common.tasks import cancel_and_wait

T = TypeVar("T")

_OWNER: contextvars.ContextVar[Life | None] = contextvars.ContextVar("_OWNER", default=None)


class Life:
    """One run of an in-process server, from its start until it is stopped or killed. It owns the server's
    tasks and connections. The server's `disk` is kept for the next run.
    """

    def __init__(self, disk: MemoryDisk) -> None:
        self.network = MemoryNetwork()
        self.workers = OwnWorkers()
        self.is_over = False
        self._disk = disk
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._ending: asyncio.Task[None] | None = None
        self._context = contextvars.copy_context()
        self._context.run(_OWNER.set, self)

    def call(self, function: Callable[[], T]) -> T:
        """Call a function so that any task that it starts belongs to this server."""
        return self._context.copy().run(function)

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task that belongs to this server."""
        return asyncio.get_running_loop().create_task(work, context=self._context.copy())

    def own(self, task: asyncio.Task[Any]) -> None:
        """Register a task of this server. A task created after the server has ended is cancelled at once."""
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        if self.is_over:
            task.cancel()

    async def end(self) -> None:
        """Kill the server as SIGKILL would: break its connections, release its files and locks, and cancel
        its tasks.

        Cancelling the caller does not stop this, and concurrent calls all wait for it to finish.
        """
        if self._ending is None:
            self._ending = asyncio.create_task(self._end())
        await asyncio.shield(self._ending)

    async def _end(self) -> None:
        self.is_over = True
        self.network.kill()
        self._disk.kill()
        while self._tasks:
            await cancel_and_wait(*self._tasks)
        await self.workers.close()


class OwnWorkers:
    """Starts the worker threads of one in-process server, and remembers them so that they can be stopped when
    the server ends.
    """

    def __init__(self) -> None:
        self._real = RealWorkers()
        self._started: list[Worker] = []

    def start(self, name: str) -> Worker:
        worker = self._real.start(name)
        self._started.append(worker)
        return worker

    async def close(self) -> None:
        """Stop all remaining threads."""
        for worker in self._started:
            await worker.close()


def make_loop() -> asyncio.AbstractEventLoop:
    """Create the event loop for a test cluster. When an in-process broker or coordinator starts a task on it,
    the task is recorded as belonging to that server.
    """
    loop = asyncio.SelectorEventLoop()
    loop.set_task_factory(_make_task)
    return loop


def _make_task(
    loop: asyncio.AbstractEventLoop,
    work: Any,
    *,
    context: contextvars.Context | None = None,
    **options: Any,
) -> asyncio.Task[Any]:
    owner = _OWNER.get() if context is None else context.get(_OWNER)
    task: asyncio.Task[Any] = asyncio.Task(work, loop=loop, context=context, **options)
    if owner is not None:
        owner.own(task)
    return task
