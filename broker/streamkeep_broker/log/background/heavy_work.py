"""Runs CPU-heavy tasks on logs (compaction, checksum scans and hashing) away from the event loop.

A broker runs each task in a child process, because even one busy thread in its own process delays the
event loop by 2 to 40 ms. Tests and the simulator use a worker thread instead. Both implement the `HeavyWork`
protocol. Tasks and results consist of values that can be serialized as JSON. A task yields a series of
results, and computes the next one only when the caller asks for it.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator, Mapping
from functools import partial
from typing import Any, Protocol

from streamkeep_broker.log.background.tasks import carry_out
from streamkeep_common.errors import StorageFailedError
from streamkeep_common.seams import Disk, Worker, Workers

Fields = Mapping[str, Any]


class WorkEndedError(StorageFailedError):
    """A compaction, checksum or hashing task was abandoned before it finished."""

    advice = "No data was lost, and the task can be run again."


class HeavyWork(Protocol):
    """Runs CPU-heavy tasks, such as compaction and checksum scans, off the event loop."""

    def do(self, task: Fields) -> AsyncGenerator[Fields, None]:
        """Yield a task's results, computing each on demand. Closing the iterator abandons the task.

        Raises WorkEndedError or OSError.
        """
        ...

    async def close(self) -> None:
        """Abandon all running tasks."""
        ...


class WorkOnThread:
    """Runs compaction, scrubbing and hashing tasks on a worker thread in this process."""

    def __init__(self, disk: Disk, workers: Workers) -> None:
        self._disk = disk
        self._workers = workers
        self._worker: Worker | None = None
        self._is_closed = False

    async def do(self, task: Fields) -> AsyncGenerator[Fields, None]:
        """Run the task on the worker thread and yield its results."""
        if self._worker is None:
            self._worker = self._workers.start("heavy-work")
        results = carry_out(self._disk, task, pace=self._check_open)
        while (result := await self._worker.run(partial(_next, results))) is not None:
            yield result

    async def close(self) -> None:
        """Abandon the running task and stop the thread."""
        self._is_closed = True
        if self._worker is not None:
            worker, self._worker = self._worker, None
            await worker.close()

    def _check_open(self, _size: int) -> None:
        """Raise WorkEndedError to abort the running task if `close` has been called.

        The task calls this after each read or write.
        """
        if self._is_closed:
            raise WorkEndedError("the broker is shutting down")


def _next(results: Iterator[Fields]) -> Fields | None:
    return next(results, None)
