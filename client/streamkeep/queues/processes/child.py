"""The main program of a process that runs a queue's handler, for one job at a time."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import multiprocessing
import os
import signal
import socket
import threading
from collections.abc import Callable, Coroutine, Generator, Iterator, Sequence
from concurrent.futures import BrokenExecutor
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from functools import partial
from multiprocessing.connection import Connection
from typing import Any, NamedTuple, TypeVar

from streamkeep._program.stop_signals import handling_signals
from streamkeep.producer.started import flush_all
from streamkeep.queues.copies import JobCopy, RawJob
from streamkeep.queues.hooks import Around, Initializer, surrounded, with_own_app_context
from streamkeep.queues.interceptors import ChildInterceptor, intercepted_in_child
from streamkeep.queues.jobs import PauseQueue, Postpone, Reject, Retry, Verdict
from streamkeep.queues.processes.messages import LENGTH, READY, UNPREPARED, Report, decode_job, framed
from streamkeep.queues.results import complete, deciding_error
from streamkeep.queues.threads import Handler, HandlerThread
from streamkeep.serializers import FetchesSchemas, SchemaRegistryError, Serializer

T = TypeVar("T")


class Program(NamedTuple):
    """What a child runs. multiprocessing passes it on by importing its parts there."""

    handler: Handler
    around: Around[Any] | None
    key_serializer: Serializer[Any]
    value_serializer: Serializer[Any]
    queue: str = ""
    interceptors: Sequence[ChildInterceptor] = ()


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

    def send(self, message: bytes) -> None:
        with suppress(ConnectionError):  # `receive` finds that out.
            self._socket.sendall(framed(message))

    def receive(self) -> bytes | None:
        """Return the worker's next message, or None if the worker has closed the pipe."""
        with suppress(ConnectionError):
            if len(prefix := self._reader.read(LENGTH.size)) == LENGTH.size:
                (size,) = LENGTH.unpack(prefix)
                return answer if len(answer := self._reader.read(size)) == size else None
        return None

    def wait_on(self, loop: asyncio.AbstractEventLoop, work: asyncio.Future[None] | None = None) -> None:
        """Run the event loop until `receive` has something to read, or `work` is done."""
        done = loop.create_future() if work is None else work
        loop.add_reader(self._socket, done.cancel)
        try:
            with suppress(asyncio.CancelledError):
                loop.run_until_complete(done)
        finally:
            loop.remove_reader(self._socket)
            self._socket.setblocking(True)  # uvloop has changed that.

    def close(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)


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

    def retry(self, *, after_ms: float | None = None) -> _Stored:
        return self._settle(Retry(after_ms=after_ms))

    def postpone(self, *, after_ms: float) -> _Stored:
        return self._settle(Postpone(after_ms=after_ms))

    def pause_queue(self, reason: str = "", *, after_ms: float) -> _Stored:
        return self._settle(PauseQueue(reason, after_ms=after_ms))

    def reject(self, reason: str = "") -> _Stored:
        return self._settle(Reject(reason))

    def release(self) -> _Stored:
        return self._settle("released")

    def _settle(self, verdict: Verdict) -> _Stored:
        if self._parent.job is not self:
            raise RuntimeError("in a child process, a job can be settled only while its handler runs")
        with self._parent.lock:
            self._parent.send(Report.of(verdict)._replace(is_request=True).encode())
            answer = self._parent.receive()
        if answer is None:
            raise SystemExit("the worker has ended")
        if answer != READY:
            error = Report.decode(answer)
            raise error.error() if error.kind else RuntimeError(error.message)
        return _Stored()


class _Loop:
    """The event loop that all coroutines of this process share, so that they can keep connections between
    jobs. It starts with the first coroutine, and then also runs while the process waits.
    """

    def __init__(self) -> None:
        self.runner = asyncio.Runner()
        self.is_used = False

    def get(self) -> asyncio.AbstractEventLoop:
        self.is_used = True
        return self.runner.get_loop()

    def run(self, work: Coroutine[Any, Any, T], context: contextvars.Context | None = None) -> T:
        self.is_used = True
        return self.runner.run(work, context=context)


class _Worker:
    """Calls the handler for each job that the parent sends, with a copy of `context`."""

    def __init__(self, program: Program, parent: _Parent, loop: _Loop, context: contextvars.Context) -> None:
        self._program = program
        self._handler = with_own_app_context(surrounded(program.handler, program.around), context)
        self._parent = parent
        self._loop = loop
        self._context = context
        self._thread = HandlerThread()
        serializers = {"key": program.key_serializer, "value": program.value_serializer}
        self._fetchers = {name: it for name, it in serializers.items() if isinstance(it, FetchesSchemas)}

    def serve(self) -> None:
        """Handle jobs until the parent closes the pipe."""
        answer = READY
        while True:
            with self._parent.lock:
                self._parent.send(answer)
                if self._loop.is_used:
                    self._parent.wait_on(self._loop.get())
                if (message := self._parent.receive()) is None:
                    return
            raw, is_last_attempt = decode_job(message)
            report = (
                self._handle(raw, is_last_attempt=is_last_attempt)
                if self._has_schemas(raw)
                else self._fetch_schemas(raw)
            )
            answer = READY if report is None else report.encode()

    def _has_schemas(self, raw: RawJob) -> bool:
        return all(each.can_decode([getattr(raw, field)]) for field, each in self._fetchers.items())

    def _fetch_schemas(self, raw: RawJob) -> Report | None:
        """Hand the job back, which is not at fault, and wait for the registry however long it takes."""

        async def fetch() -> None:
            while not self._has_schemas(raw):
                for field, each in self._fetchers.items():
                    await each.prepare([getattr(raw, field)])

        self._parent.send(UNPREPARED)
        try:
            self._parent.wait_on(self._loop.get(), self._loop.get().create_task(fetch()))
        except SchemaRegistryError as error:
            return Report("", message=error.message)
        return None

    def _handle(self, raw: RawJob, *, is_last_attempt: bool) -> Report | None:
        context, program = self._context.copy(), self._program
        try:
            job = self._parent.job = ChildJob(raw, self._program, self._parent)
            if program.interceptors:
                around = partial(
                    intercepted_in_child,
                    program.interceptors,
                    job,
                    program.queue,
                    is_last_attempt=is_last_attempt,
                )
                with _within(context, around):
                    self._call(job, context)
            else:
                self._call(job, context)
        except BaseException as error:
            cause = deciding_error(error)
            is_last = isinstance(cause, MemoryError | BrokenExecutor) or not isinstance(cause, Exception)
            return Report.of(error)._replace(is_last=is_last)
        finally:
            self._parent.job = None
        return None

    def _call(self, job: ChildJob, context: contextvars.Context) -> None:
        if (result := context.run(self._handler, job)) is not None:
            self._loop.run(self._complete(result), context)

    async def _complete(self, result: object) -> None:
        await complete(await result if inspect.iscoroutine(result) else result, self._thread)


@contextmanager
def _within(
    context: contextvars.Context, around: Callable[[], AbstractContextManager[object]]
) -> Iterator[None]:
    """Enter and exit a context manager in `context`, which the block itself must be free to enter."""
    manager = context.run(around)
    context.run(manager.__enter__)
    try:
        yield
    except BaseException as error:
        context.run(manager.__exit__, type(error), error, error.__traceback__)
        raise
    context.run(manager.__exit__, None, None, None)


def main(pipe: Connection, initializer: Initializer | None, load: Callable[[], Program]) -> None:
    """Run the child. `load` imports the program, which may depend on what the initializer does."""
    os.setsid()  # Ctrl-C then reaches only the worker, which can kill this process with all that it starts.
    multiprocessing.current_process().daemon = False  # A daemon may not use multiprocessing itself.
    parent, loop = _Parent(pipe), _Loop()
    # A service manager signals every process, but the worker decides when a job is out of time. A signal that
    # is ignored instead of handled would also be ignored by the programs that a job starts.
    signals = (signal.SIGTERM, signal.SIGINT)
    with handling_signals(signals, lambda _number: None), closing(loop.runner), closing(parent):
        for number in signals:
            signal.siginterrupt(number, False)
        try:
            context = _initialize(initializer, loop)
        except Exception as error:
            parent.send(Report.of(error).encode())
            return
        _Worker(load(), parent, loop, context).serve()
        loop.run(flush_all())


def _initialize(initializer: Initializer | None, loop: _Loop) -> contextvars.Context:
    """Call the initializer, and return the context variables that it leaves."""
    result = None if initializer is None else initializer()
    context = contextvars.copy_context()
    if inspect.iscoroutine(result):
        loop.run(result, context)
    return context
