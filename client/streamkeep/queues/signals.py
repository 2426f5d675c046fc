"""Puts SIGTERM and Ctrl-C off until the workers of an asyncio program have finished their running jobs.

Each `run` then returns, as a blocking one does. But a program's other tasks know nothing of the signal, so it
is raised again if the event loop goes on.
"""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from typing import Protocol

from streamkeep._program.stop_signals import handling_signals, unclaimed_stop_signals
from streamkeep.producer.started import flush_all

WIND_UP_S = 5.0
"""How long a program has to end by itself after its last run."""


class Worker(Protocol):
    def stop(self) -> None: ...

    async def close(self) -> None: ...


class _Deferral:
    """The runs on one event loop of the main thread, and the signal that waits for them."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.workers: list[Worker] = []
        self.number: int | None = None
        self.is_over = asyncio.Event()
        self.handlers = ExitStack()
        self.handlers.enter_context(handling_signals(unclaimed_stop_signals(), self._on_signal))

    def _on_signal(self, number: int) -> None:
        self.handlers.close()  # A second signal has its effect at once.
        if self.loop.is_running():
            self.number = number
            self.loop.call_soon_threadsafe(self._stop_workers)
        else:
            signal.raise_signal(number)

    def _stop_workers(self) -> None:
        for each in self.workers:
            each.stop()

    def pass_signal_on(self) -> None:
        """Let the signal have its usual effect, if one has come and that has not happened yet."""
        number, self.number = self.number, None
        if number is not None:
            signal.raise_signal(number)


_current: _Deferral | None = None


@asynccontextmanager
async def deferring_signals(worker: Worker) -> AsyncIterator[None]:
    """Surround a worker's run. This leaves the program's own handlers alone, and other threads."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    task, deferral = asyncio.current_task(), _join(worker)
    assert task is not None, "a run is part of a task"
    try:
        yield
    finally:
        try:
            if deferral.number is not None and not task.cancelling():
                await worker.close()  # This stores the last outcomes.
                await flush_all()
        finally:
            _leave(deferral, worker)
        if deferral.number is not None and not task.cancelling():
            await deferral.is_over.wait()  # Going on might end the program before the other runs.


def _join(worker: Worker) -> _Deferral:
    global _current  # noqa: PLW0603 - a process has one handler for each signal
    loop = asyncio.get_running_loop()
    if _current is not None and _current.loop is not loop:  # That loop was abandoned during a run.
        _current.handlers.close()
    elif _current is not None and _current.is_over.is_set():
        _current.pass_signal_on()  # A program that restarts its worker would otherwise never end.
    if _current is None or _current.loop is not loop or _current.is_over.is_set():
        _current = _Deferral(loop)
    _current.workers.append(worker)
    if _current.number is not None:
        worker.stop()
    return _current


def _leave(deferral: _Deferral, worker: Worker) -> None:
    deferral.workers.remove(worker)
    if deferral.workers:
        return
    deferral.handlers.close()
    deferral.is_over.set()
    if deferral.number is not None:
        deferral.loop.call_later(WIND_UP_S, deferral.pass_signal_on)
