"""Runs a Streams application in several child processes. This module is also their main program.

A child that is killed is replaced, but a child that fails with an error stops them all. The parent sends each
child a `Job` over a pipe, and the child sends `Report`s back. When the parent stops or dies, the child sees
the pipe close, commits and exits.
"""

from __future__ import annotations

import asyncio
import json
import signal
import sys
import threading
from collections import deque
from dataclasses import asdict, astuple, replace

import msgspec

from streamctl.commands.streams.loading import load_app
from streamctl.commands.streams.running import REPORT_S, Job, is_ready, stopping_on_signals
from streamctl.errors import CommandError, ExitCode, as_command_error
from streamctl.ui.output import note
from streamkeep.security import ClientSecurity
from streamkeep.streams import Metrics
from streamkeep_common.log_text import traceback_text
from streamkeep_common.seams.real.child_process import ChildProcess, ParentChannel
from streamkeep_common.seams.real.clock import RealClock

_MAX_RESTARTS = 10
_RESTART_WINDOW_S = 60.0


class Report(msgspec.Struct):
    metrics: Metrics
    error: tuple[str, int] | None = None
    """The error message and exit code of the child process, if it has failed."""
    is_ready: bool = False


class Pool:
    """Runs an application in child processes, and offers the same `stop` and `metrics` as an App."""

    def __init__(self, job: Job, size: int) -> None:
        self._job = job
        self._size = size
        self._is_stopping = False
        self._children: list[ChildProcess] = []
        self._metrics: dict[ChildProcess, Metrics] = {}
        self._ready: set[ChildProcess] = set()
        self._restarts_s: deque[float] = deque(maxlen=_MAX_RESTARTS)
        self._failure: CommandError | None = None

    def run(self) -> None:
        """Run until all children have exited, and raise the first failure."""
        asyncio.run(self._run())
        if self._failure is not None:
            raise self._failure

    def stop(self) -> None:
        """Make all children commit and exit. Called from a signal handler."""
        self._is_stopping = True
        for child in self._children:
            child.send_eof()

    def metrics(self) -> Metrics:
        """Return the metrics summed over all children so far, with the oldest commit of a living one."""
        reported = self._metrics.copy().values()
        totals = Metrics(*map(sum, zip(*map(astuple, reported), strict=True)))
        totals.committed_ms = min((each.committed_ms for each in reported if each.committed_ms), default=0)
        return totals

    def is_ready(self) -> bool:
        return len(self._ready) == self._size

    async def _run(self) -> None:
        try:
            children = [await self._start() for _ in range(self._size)]
            note(f"Started processes {', '.join(str(child.pid) for child in children)}.")
            await asyncio.gather(*map(self._supervise, children))
        finally:
            self._is_stopping = True
            await asyncio.gather(*(child.close() for child in self._children))

    async def _start(self) -> ChildProcess:
        child = await ChildProcess.start(__name__)
        child.send(json.dumps({**asdict(self._job), "security": self._job.security.options()}).encode())
        self._children.append(child)
        self._metrics[child] = Metrics()
        if self._is_stopping:
            child.send_eof()
        return child

    async def _supervise(self, child: ChildProcess) -> None:
        """Start a new child process whenever this one is killed, unless that is happening too often."""
        while (exit_code := await self._collect_reports(child)) != 0 and not self._is_stopping:
            exited, now_s = f"{child.pid} ended with status {exit_code}", RealClock.monotonic()
            if len(self._restarts_s) == _MAX_RESTARTS and now_s - self._restarts_s[0] < _RESTART_WINDOW_S:
                self._fail(
                    CommandError(
                        f"process {exited}. More than {_MAX_RESTARTS} processes failed within a minute, "
                        "so restarts have stopped; check the output above for the cause"
                    )
                )
                return
            self._restarts_s.append(now_s)
            child = await self._start()
            note(f"Process {exited}; {child.pid} replaces it.")

    async def _collect_reports(self, child: ChildProcess) -> int:
        """Process the child's reports until it exits, and return its exit code."""
        while (message := await child.receive()) is not None:
            report = msgspec.json.decode(message, type=Report)
            self._metrics[child] = report.metrics
            (self._ready.add if report.is_ready else self._ready.discard)(child)
            if report.error is not None:
                self._fail(CommandError(report.error[0], ExitCode(report.error[1])))
        self._ready.discard(child)
        exit_code = await child.wait()
        await child.close()
        self._children.remove(child)
        self._metrics[child] = replace(self._metrics[child], tasks=0, restoring=0, lag=0, committed_ms=0)
        return exit_code

    def _fail(self, failure: CommandError) -> None:
        self._failure = self._failure or failure
        self.stop()


def _run_child() -> None:
    parent = ParentChannel()
    if (message := parent.receive()) is None:
        return
    fields = json.loads(message)
    job = Job(**fields | {"security": ClientSecurity.from_options(fields["security"])})
    app = load_app(job.target)
    sending = threading.Lock()

    def report(error: tuple[str, int] | None = None) -> None:
        with sending:
            parent.send(msgspec.json.encode(Report(app.metrics(), error, is_ready(app))))

    def watch() -> None:
        while not parent.poll(REPORT_S):
            report()
        app.stop()

    threading.Thread(target=watch, daemon=True).start()
    with stopping_on_signals(app.stop) as signals:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # The parent gets the terminal's Ctrl-C too.
        try:
            job.run(app)
        except Exception as error:
            failure = as_command_error(error)
            report((failure.message, failure.exit_code))
            if job.is_debug:
                note(traceback_text(error))
                sys.exit(ExitCode.FAILED)
        report()
    sys.exit(ExitCode.INTERRUPTED if signals else ExitCode.DONE)


if __name__ == "__main__":
    _run_child()
