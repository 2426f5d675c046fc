"""Limits how long the user's functions may run once an application has been told to stop."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from streamkeep_common.platforms import interrupting_main_thread

_CHECK_S = 0.1
_INTERRUPT_S = 0.5
"""How long the processing thread gets to notice the timeout, before it counts as blocked in a function."""


class CallsOverdue(BaseException):
    """The `stop_timeout` has passed. It is a BaseException so that neither the user's function nor the error
    policy catches it.
    """


class StopTimeout:
    """Raises CallsOverdue in the processing thread, `timeout_ms` after `requested` was set."""

    def __init__(self, requested: threading.Event, timeout_ms: int | None) -> None:
        self._requested = requested
        self._timeout_ms = timeout_ms
        self._is_over = False
        self._is_enforced = False

    def check(self) -> None:
        if self._is_over and self._is_enforced:
            raise CallsOverdue

    @contextmanager
    def enforced(self, *, is_on: bool = True) -> Iterator[None]:
        """Allow or forbid the interruption of a block."""
        before, self._is_enforced = self._is_enforced, is_on
        try:
            yield
        finally:
            self._is_enforced = before

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Keep the time during a run. A blocked function can be interrupted only in the main thread."""
        if self._timeout_ms is None:
            yield
            return
        ended = threading.Event()
        with interrupting_main_thread(self.check) as interrupt:
            arguments = (self._timeout_ms / 1_000, ended, interrupt)
            thread = threading.Thread(target=self._watch, args=arguments, daemon=True)
            thread.start()
            try:
                yield
            finally:
                ended.set()
                thread.join()

    def _watch(self, timeout_s: float, ended: threading.Event, interrupt: Callable[[], None]) -> None:
        while not self._requested.is_set():
            if ended.wait(_CHECK_S):
                return
        self._is_over = not ended.wait(min(timeout_s, threading.TIMEOUT_MAX))
        while not ended.wait(_INTERRUPT_S):
            interrupt()
