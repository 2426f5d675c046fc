"""Starts, supervises and replaces the processes in which a queue's worker runs its handler."""

from __future__ import annotations

import asyncio
import logging
import multiprocessing
import os
import signal
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from multiprocessing.reduction import ForkingPickler
from typing import Any

from streamkeep.queues.hooks import warn_of_django_test
from streamkeep.queues.jobs import AnyJob, raw_job, state_of
from streamkeep.queues.member import QueueMember
from streamkeep.queues.options import RunOptions
from streamkeep.queues.processes.child import Program, main
from streamkeep.queues.processes.messages import (
    LENGTH,
    MAX_REPORT_BYTES,
    READY,
    UNPREPARED,
    Report,
    encode_job,
    framed,
)
from streamkeep.queues.results import describe_exit
from streamkeep.queues.threads import HandlerThread
from streamkeep.serializers import SchemaRegistryError
from streamkeep_common.platforms import require_unix
from streamkeep_common.seams.real.reaper import Reaper, kill_group
from streamkeep_common.tasks import run_together

START_TIMEOUT_S = 300.0
"""How long a child may take to import the handler, which may load a large model."""
START_ATTEMPTS = 3
"""How often a replacement may fail to start before the worker gives up."""
FLUSH_TIMEOUT_S = 300.0
"""How long a child that is ending may take to deliver the records that its jobs have sent."""
EXIT_TIMEOUT_S = 5.0
"""How long an idle child may take to run its exit handlers before it is killed."""
SIGNAL_LAG_S = 0.2

_ADVICE = (
    "with `processes`, the handler, its hooks and the serializers must be defined at the top level of a "
    'module or script file, and the script must start its worker under `if __name__ == "__main__":`. If the '
    "handler's module needs a set-up first, such as django.setup, pass that as `initializer`"
)


class _Deferred:
    """Arrives in a child as a function that imports the program and returns it."""

    def __init__(self, program: Program) -> None:
        self._program = program

    def __reduce__(self) -> tuple[Any, ...]:
        # This runs while a process is being started, the only time when locks and queues can be passed on.
        return partial, (ForkingPickler.loads, bytes(ForkingPickler.dumps(self._program)))


@asynccontextmanager
async def children(member: QueueMember, program: Program, options: RunOptions) -> AsyncIterator[list[Child]]:
    """Run the children during the block, which begins once all are ready or the member has stopped.

    Raises TypeError if they cannot import the program, and ChildProcessError if their initializer fails.
    """
    require_unix("the option `processes`")
    warn_of_django_test()
    reaper = Reaper()
    started = [Child(member, program, reaper, options) for _ in range(options.processes or 0)]
    try:
        await member.unless_stopped(run_together(*(each.start() for each in started)))
        yield started
    finally:
        try:
            await asyncio.gather(*(each.close() for each in started))
        finally:
            reaper.close()


class Child:
    """One place for a child process, which is replaced when it has died or run its share of jobs."""

    _reader: asyncio.StreamReader

    def __init__(self, member: QueueMember, program: Program, reaper: Reaper, options: RunOptions) -> None:
        self._member = member
        self._program = program
        self._reaper = reaper
        self._options = options
        self._thread = HandlerThread()  # Starting and joining a process block.
        self._process: BaseProcess | None = None
        self._writer: asyncio.StreamWriter | None = None
        self._jobs_left = 0.0
        self._is_idle = False
        """Whether the process has started and runs no job, so that it can end in an orderly way."""
        self._is_fetching = False

    @property
    def is_ready(self) -> bool:
        """Whether a living process waits for a job."""
        is_free = self._is_idle and self._jobs_left > 0 and not self._is_fetching
        return is_free and not (self._reader.at_eof() or self._reader.exception())

    async def start(self) -> None:
        self._is_idle = self._is_fetching = False
        context = multiprocessing.get_context("spawn")
        ours, theirs = context.Pipe()
        with ours:
            pipe = socket.socket(fileno=os.dup(ours.fileno()))
        self._reader, self._writer = await asyncio.open_unix_connection(sock=pipe)
        # multiprocessing kills daemons at exit, and would wait for any other process.
        arguments = theirs, self._options.initializer, _Deferred(self._program)
        process = context.Process(target=main, args=arguments, name="streamkeep-handler", daemon=True)
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                await self._thread.run(partial(self._spawn, process, theirs))
                greeting = await self._receive()
        except TimeoutError:
            raise ChildProcessError(
                f"a child process took over {START_TIMEOUT_S:g} s to import the handler"
            ) from None
        if greeting is None:
            code = await self._end(EXIT_TIMEOUT_S)
            failure = f"a child process {describe_exit(code)} before it had imported the handler"
            raise ChildProcessError(failure) if (code or 0) < 0 else TypeError(f"{failure}; {_ADVICE}")
        if greeting != READY:
            error = Report.decode(greeting).error()
            raise ChildProcessError(f"the initializer raised {type(error).__name__}: {error}") from error
        self._is_idle, self._jobs_left = True, self._options.max_jobs_per_process or float("inf")

    def _spawn(self, process: BaseProcess, pipe: Connection) -> None:
        try:
            process.start()
        except BrokenPipeError:  # The child has died, which the caller finds out.
            return
        except OSError:
            raise
        except Exception as error:  # Objects that cannot be passed on raise many kinds of errors.
            raise TypeError(f"a child process cannot import the handler ({error}); {_ADVICE}") from None
        finally:
            pipe.close()
        self._process = process
        self._reaper.add(process.pid or 0)

    async def make_ready(self) -> None:
        """Wait until the process has the schema that it is fetching, or else replace it.

        Raises if the registry refuses the request, or if a new process fails to start repeatedly.
        """
        if self._is_fetching:
            answer, self._is_fetching = await self._receive(), False
            if answer:
                raise SchemaRegistryError(Report.decode(answer).message)
            return
        for attempts_left in reversed(range(START_ATTEMPTS)):
            await self._retire(FLUSH_TIMEOUT_S)
            try:
                await self.start()
            except (OSError, TypeError) as error:
                if not attempts_left:
                    raise
                self._member.log("cannot replace a child process, will retry: %s", error)
                await self._member.client.clock.sleep(1)
            else:
                return

    async def handle(self, job: AnyJob) -> None:
        """Run the handler in the process, and raise what it raises. Cancelling this kills the process."""
        self._is_idle = False
        self._jobs_left -= 1
        try:
            report = await self._converse(job)
        except BaseException:
            self._kill()
            raise
        if report is not None:
            self._jobs_left = 0 if report.is_last else self._jobs_left
            raise report.error()

    async def _converse(self, job: AnyJob) -> Report | None:
        self._send(encode_job(raw_job(job), is_last_attempt=self._member.is_last_attempt(job)))
        while (message := await self._receive()) is not None:
            if message == UNPREPARED:
                self._is_idle = self._is_fetching = True
                self._jobs_left += 1
                state_of(job).interrupt()
                return None
            report = None if message == READY else Report.decode(message)
            if report is None or not report.is_request:
                self._is_idle = True
                return report
            try:
                await self._member.settle([job], report.verdict())
            except Exception as error:
                self._send(Report.of(error).encode())
            else:
                self._send(READY)
        if (code := await self._end(0)) == -signal.SIGTERM and self._member.stopped.is_set():
            state_of(job).interrupt()  # The program has restored the signal's default action.
            return None
        raise ChildProcessError(f"the process that ran the handler {describe_exit(code)}")

    def _send(self, message: bytes) -> None:
        if self._writer is not None and not self._writer.is_closing():
            self._writer.write(framed(message))

    async def _receive(self) -> bytes | None:
        """Return the next message, or None if the process has died or sends nonsense."""
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            (size,) = LENGTH.unpack(await self._reader.readexactly(LENGTH.size))
            if size <= MAX_REPORT_BYTES:
                return await self._reader.readexactly(size)
        return None

    def _kill(self) -> None:
        if (process := self._process) is not None and process.pid is not None:
            process.kill()  # It leads no group until it has imported the handler.
            kill_group(process.pid)

    async def _retire(self, flush_timeout_s: float) -> None:
        """End the process. An idle one may first deliver what its jobs have sent, and then exit by itself."""
        self._jobs_left = 0
        if self._is_idle and self._writer is not None and not self._writer.is_closing():
            with suppress(OSError):  # The process has died.
                self._writer.write_eof()
            try:
                async with asyncio.timeout(flush_timeout_s):
                    while await self._receive() is not None:
                        pass
            except TimeoutError:
                message = "a child process has not delivered its jobs' records in %g s, so they may be lost"
                self._member.log(message, flush_timeout_s, level=logging.ERROR)
                self._is_idle = False
        await self._end(EXIT_TIMEOUT_S if self._is_idle else 0)

    async def _end(self, patience_s: float) -> int | None:
        """Give the process `patience_s` to exit, kill it and all that it has started, and return its code."""
        if self._writer is not None:
            self._writer.transport.abort()
        if (code := await self._thread.run(partial(self._join, patience_s))) == -signal.SIGTERM:
            await self._member.client.clock.sleep(SIGNAL_LAG_S)  # The worker's own signal may be on its way.
        return code

    def _join(self, patience_s: float) -> int | None:
        """Runs in the thread, and so after any start that is still in progress."""
        if (process := self._process) is None:
            return None
        process.join(patience_s)
        self._kill()
        process.join()
        self._process = None
        self._reaper.discard(process.pid or 0)
        return process.exitcode

    async def close(self) -> None:
        try:
            if not self._is_idle:
                self._kill()
            limit_ms = self._member.options.close_timeout_ms
            await self._retire(FLUSH_TIMEOUT_S if limit_ms is None else max(EXIT_TIMEOUT_S, limit_ms / 1_000))
        finally:
            self._kill()
            self._thread.close()
