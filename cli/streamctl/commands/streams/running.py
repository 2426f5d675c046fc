"""Runs a Streams application in this process, with signal handling and a progress line."""

from __future__ import annotations

import sys
import threading
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Literal

from streamctl.errors import CommandError
from streamctl.escaping import escape_text
from streamctl.ui.interrupts import heeded_signals
from streamctl.ui.output import is_colourful, note
from streamctl.ui.progress import status_line
from streamctl.ui.sdk_log import showing_sdk_warnings
from streamkeep._program.stop_signals import handling_signals
from streamkeep.errors import StoppedError
from streamkeep.security import ClientSecurity
from streamkeep.streams import App, Metrics, NotReadyError, ProcessingError, TopologyError
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_local.extras import install_command

REPORT_S = 0.5
_START_POLL_S = 0.1


@dataclass(frozen=True, slots=True)
class Job:
    """Everything that is needed to run a Streams application: its code, the cluster and the credentials.

    Child processes receive it through a pipe, to keep secrets off their command lines.
    """

    target: str
    bootstrap: str
    security: ClientSecurity
    until: Literal["end"] | None
    is_debug: bool
    finish: bool | None = None
    accept: Sequence[str] = ()

    def run(self, app: App) -> Metrics:
        """Run the application and return its metrics. If the user's code raises, print its traceback too."""
        try:
            with showing_sdk_warnings(is_debug=self.is_debug):
                return app.run(
                    self.bootstrap,
                    until=self.until,
                    finish=self.finish,
                    accept=self.accept,
                    tls=self.security.tls,
                    credentials=self.security.credentials,
                )
        except StoppedError:  # The caller has seen the signal, and sets the exit code.
            return app.metrics()
        except ProcessingError as error:
            note("".join(traceback.format_exception(error.__cause__)).rstrip())
            raise
        except TopologyError as error:  # Unlike other errors, it has a line for each refusal.
            raise CommandError(escape_text(str(error))) from error


def is_ready(app: App) -> bool:
    try:
        app.wait_until_ready("0s")
    except NotReadyError:
        return False
    return True


def monitored(
    app: str, metrics: Callable[[], Metrics], ready: Callable[[], bool], address: str, stall_timeout_ms: int
) -> AbstractContextManager[None]:
    """Serve metrics and probes during the block, unless `address` is empty."""
    if not address:
        return nullcontext()
    try:
        from streamctl.commands.streams.metrics import Monitor, serving
    except ModuleNotFoundError as error:
        raise CommandError(f"--metrics-listen needs an extra: {install_command('server')}") from error
    return serving(Monitor(app, metrics, ready, stall_timeout_ms, RealClock().now_ms), address)


@contextmanager
def stopping_on_signals(stop: Callable[[], None]) -> Iterator[list[int]]:
    """Call `stop` on the first Ctrl-C or similar signal, and raise KeyboardInterrupt on the second.

    Yields a list to which the number of the first signal is added.
    """
    received: list[int] = []

    def on_signal(number: int) -> None:
        if received:
            raise KeyboardInterrupt
        received.append(number)
        stop()

    with handling_signals(heeded_signals(), on_signal):
        yield received


@contextmanager
def announcing_start(name: str, metrics: Callable[[], Metrics], ready: Callable[[], bool]) -> Iterator[None]:
    """Say once during the block that the application runs a task, or is ready without one of its own."""
    done = threading.Event()

    def watch() -> None:
        while not done.wait(_START_POLL_S):
            if metrics().tasks or ready():
                note(f"{name} is running. Ctrl-C or SIGTERM stops it.")
                return

    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


@contextmanager
def progress_line(metrics: Callable[[], Metrics]) -> Iterator[None]:
    """Show the application's metrics on one line of stderr while the block runs.

    If stderr is not a terminal, it gets the line only now and then, and only while state is being restored.
    """
    done = threading.Event()

    def draw() -> None:
        before = metrics()
        with status_line(is_logged=True) as show:
            while not done.wait(2 * REPORT_S):
                now = metrics()
                if now.restoring or is_colourful(sys.stderr):
                    show(progress_text(now, (now.read - before.read) / (2 * REPORT_S)))
                before = now

    thread = threading.Thread(target=draw, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def progress_text(metrics: Metrics, rate: float) -> str:
    rare = ((name, getattr(metrics, name)) for name in ("restoring", "late", "failed", "future"))
    parts = [f"read {metrics.read:,} ({rate:,.0f}/s)", f"written {metrics.written:,}", f"lag {metrics.lag:,}"]
    return "  ".join(
        [*parts, f"tasks {metrics.tasks}", *(f"{name} {count:,}" for name, count in rare if count)]
    )
