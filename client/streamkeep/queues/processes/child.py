"""The main program of a process that runs a queue's handler, for one job at a time."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import multiprocessing
import os
import socket
import threading
from collections.abc import Generator
from concurrent.futures import BrokenExecutor
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Any, NamedTuple

from streamkeep.queues.copies import JobCopy, RawJob
from streamkeep.queues.jobs import Postpone, Reject, Retry, Verdict
from streamkeep.queues.processes.messages import LENGTH, READY, Report, decode_job, framed
from streamkeep.queues.results import complete, deciding_error
from streamkeep.queues.threads import Handler, HandlerThread
from streamkeep.serializers import Serializer


class Program(NamedTuple):
    """What a child runs. multiprocessing passes it on by importing its parts there."""

    handler: Handler
    key_serializer: Serializer[Any]
    value_serializer: Serializer[Any]


class _Parent:
    """The pipe to the worker."""

    def __init__(self, pipe: Connection) -> None:
        self.lock = threading.Lock()
        self.job: JobCopy[Any, Any] | None = None
        with pipe:
            self._socket = socket.socket(fileno=os.dup(pipe.fileno()))
        self._socket.setblocking(True)
        self._reader = self._socket.makefile("rb")
        # A process that the handler forks would otherwise hide this one's death from the worker.
        os.register_at_fork(after_in_child=self._disown)

    def _disown(self) -> None:
        if (descriptor := self._socket.detach()) >= 0:
            os.close(descriptor)

    def exchange(self, message: bytes) -> bytes | None:
        """Send a message and return the worker's next one, or None if the worker has closed the pipe."""
        with suppress(ConnectionError):
            self._socket.sendall(framed(message))
            if len(prefix := self._reader.read(LENGTH.size)) == LENGTH.size:
                (size,) = LENGTH.unpack(prefix)
                return answer if len(answer := self._reader.read(size)) == size else None
        return None


class _Stored:
    """What settling a job returns, so that a coroutine may await it as it would in the worker's process."""

    def __await__(self) -> Generator[None, None, None]:
        yield from ()


class ChildJob(JobCopy[Any, Any]):
    """A `Job` in a child process. The methods that settle it return once the outcome is stored."""

    def __init__(self, raw: RawJob, program: Program, parent: _Parent) -> None:
        key = None if raw.key is None else program.key_serializer.decode(raw.key)
        super().__init__(raw, key, None if raw.value is None else program.value_serializer.decode(raw.value))
        self._parent = parent

    def __reduce__(self) -> tuple[Any, ...]:
        return JobCopy, (self._raw, self.key, self.value)

    def ack(self) -> _Stored:
        return self._settle("acknowledged")

    def retry(self, *, after_ms: int | None = None) -> _Stored:
        return self._settle(Retry(after_ms=after_ms))

    def postpone(self, *, after_ms: int) -> _Stored:
        return self._settle(Postpone(after_ms=after_ms))

    def reject(self, reason: str = "") -> _Stored:
        return self._settle(Reject(reason))

    def release(self) -> _Stored:
        return self._settle("released")

    def _settle(self, verdict: Verdict) -> _Stored:
        if self._parent.job is not self:
            raise RuntimeError("in a child process, a job can be settled only while its handler runs")
        with self._parent.lock:
            answer = self._parent.exchange(Report.of(verdict)._replace(is_request=True).encode())
        if answer is None:
            raise SystemExit("the worker has ended")
        if answer != READY:
            error = Report.decode(answer)
            raise error.error() if error.kind else RuntimeError(error.message)
        return _Stored()


class _Runner:
    """Calls the handler. Coroutines share one event loop, so that they can keep connections between jobs."""

    def __init__(self, program: Program, parent: _Parent) -> None:
        self._program = program
        self._parent = parent
        self._loop = asyncio.Runner()
        self._thread = HandlerThread()

    def handle(self, message: bytes) -> Report | None:
        context = contextvars.copy_context()
        try:
            job = self._parent.job = ChildJob(decode_job(message), self._program, self._parent)
            if (result := context.run(self._program.handler, job)) is not None:
                self._loop.run(self._complete(result), context=context)
        except BaseException as error:
            cause = deciding_error(error)
            is_last = isinstance(cause, MemoryError | BrokenExecutor) or not isinstance(cause, Exception)
            return Report.of(error)._replace(is_last=is_last)
        finally:
            self._parent.job = None
        return None

    async def _complete(self, result: object) -> None:
        await complete(await result if inspect.iscoroutine(result) else result, self._thread)


def main(pipe: Connection, program: Program) -> None:
    os.setsid()  # Ctrl-C then reaches only the worker, which can kill this process with all that it starts.
    multiprocessing.current_process().daemon = False  # A daemon may not use multiprocessing itself.
    parent = _Parent(pipe)
    runner, answer = _Runner(program, parent), READY
    while True:
        with parent.lock:
            message = parent.exchange(answer)
        if message is None:
            return
        report = runner.handle(message)
        answer = READY if report is None else report.encode()
