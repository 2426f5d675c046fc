"""Handles SIGTERM and Ctrl-C for the length of a run, in such a way that forked children do not inherit it.

A child that ignored SIGTERM would survive `multiprocessing.Pool.terminate`, which then waits for it forever.
"""

from __future__ import annotations

import asyncio
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from types import FrameType
from typing import Any

from streamkeep_common.client_log import get_logger
from streamkeep_common.platforms import at_fork

_DEFAULTS: list[object] = [signal.SIG_DFL, signal.default_int_handler]
_STOPS = (signal.SIGINT, signal.SIGTERM)
_COUNTED = [each for each in signal.Signals if each.name in ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT")]
"""The signals with which a terminal or a supervisor ends a program."""

_logger = get_logger("streamkeep.stop_signals")
_replaced: dict[int, Any] = {}
"""The earlier handler of each signal that this module is handling."""
_handled: set[int] = set()
_forking = threading.local()


def handling_stop_signals(on_signal: Callable[[], None]) -> AbstractContextManager[Callable[[], None]]:
    """Make SIGTERM and SIGINT call `on_signal` during the block. Yields a function that ends this early.

    It does nothing outside the main thread, and leaves the program's own handlers in place.
    """
    is_main = threading.current_thread() is threading.main_thread()
    numbers = [each for each in _STOPS if is_main and signal.getsignal(each) in _DEFAULTS]
    return handling_signals(numbers, lambda _number: on_signal())


def unclaimed_stop_signals() -> list[int]:
    """Return those of SIGTERM and SIGINT that would end the program, since it has no handler of its own."""
    handlers = {each: signal.getsignal(each) for each in _STOPS}
    return [number for number, each in handlers.items() if each in _DEFAULTS or _is_of_asyncio_run(each)]


@contextmanager
def handling_signals(
    signals: Iterable[int], on_signal: Callable[[int], None]
) -> Iterator[Callable[[], None]]:
    """Replace the handlers of these signals during the block. Yields a function that ends this early."""
    numbers = list(signals)

    def restore() -> None:
        while numbers:
            if _uncounted(signal.getsignal(number := numbers.pop())) is handle:
                _restore(number)
            else:  # The program has installed its own since, or this is a forked child.
                _replaced.pop(number, None)

    def handle(number: int, _frame: FrameType | None) -> None:
        _handled.add(number)
        on_signal(number)

    try:
        for number in list(numbers):
            _replaced[number] = signal.getsignal(number)
            signal.signal(number, handle)
        yield restore
    finally:
        restore()


def replace_default(number: int, handler: Callable[..., None]) -> None:
    """Install a handler that gives way to a run's, and is not taken for the program's own."""
    _DEFAULTS.append(handler)
    signal.signal(number, handler)


def has_run_handled(number: int) -> bool:
    """Return whether a run's handler has got this signal. It may have restored the earlier one since."""
    return number in _handled


class _Counter:
    """A signal handler that counts its calls, and passes them on to the handler that it has replaced."""

    def __init__(self, handler: Callable[[int, FrameType | None], object]) -> None:
        self.handler = handler
        self.calls = self.watchers = 0

    def __call__(self, number: int, frame: FrameType | None) -> None:
        self.calls += 1
        self.handler(number, frame)


class StopCause:
    """Finds out whether a signal has led a program to stop a run."""

    def __init__(self) -> None:
        self._is_suspected = False
        # A run in another thread cannot count signals, so that starts here.
        self._counting = ExitStack()
        own = [each for each in _STOPS if _is_own(each, _uncounted(signal.getsignal(each)))]
        self._counting.enter_context(_counting_signals(own))
        self._calls = _current_calls()

    def note_stop(self) -> None:
        """Call this in the thread that stops the run.

        The calls of a handler that was installed after this object was made are not counted before the run,
        or if that is in another thread than the main one. A stop by the main thread then counts as a signal.
        """
        if threading.current_thread() is threading.main_thread():
            is_interrupted = isinstance(sys.exception(), KeyboardInterrupt)
            self._is_suspected |= is_interrupted or any(map(self._may_have_come, _STOPS))
            self._counting.close()

    def _may_have_come(self, number: int) -> bool:
        handler = signal.getsignal(number)
        if isinstance(handler, _Counter):
            return handler.calls > self._calls.get(handler, 0)
        return _is_own(number, handler) and all(each.handler is not handler for each in self._calls)

    @contextmanager
    def watching(self, *, is_bounded: bool) -> Iterator[Callable[[], bool]]:
        """Surround a run, and yield a function to call if it has not finished. That function says whether the
        run is bounded and a signal has come, and logs a warning if it cannot tell.
        """
        is_blind = threading.current_thread() is not threading.main_thread()

        def was_signalled() -> bool:
            if is_blind and not self._is_suspected:
                _logger.warning(
                    "a bounded run was stopped before its end, so work may be left. It does not raise "
                    "StoppedError, because outside the main thread it cannot see whether a signal came"
                )
            return self._is_suspected or was_counted()

        try:
            if not is_blind:
                self._counting.close()
            with _counting_signals(_COUNTED if is_bounded else ()) as was_counted:
                yield lambda: is_bounded and was_signalled()
        finally:
            self._is_suspected, self._calls = False, _current_calls()


def _current_calls() -> dict[_Counter, int]:
    return {each: each.calls for each in map(signal.getsignal, _STOPS) if isinstance(each, _Counter)}


def _uncounted(handler: object) -> object:
    return handler.handler if isinstance(handler, _Counter) else handler


def _is_own(number: int, handler: object) -> bool:
    """Return whether this handler of a signal is the program's own."""
    if not callable(handler) or handler in _DEFAULTS or number in _replaced:
        return False
    return not _is_of_asyncio_run(handler)


def _is_of_asyncio_run(handler: object) -> bool:
    """`asyncio.run` installs a handler of Ctrl-C in every program, and raises KeyboardInterrupt itself."""
    return isinstance(getattr(getattr(handler, "func", None), "__self__", None), asyncio.Runner)


@contextmanager
def _counting_signals(numbers: Iterable[int]) -> Iterator[Callable[[], bool]]:
    """Yield a function that says whether one of the signals has been handled since the block began.

    The handlers may be the program's own, and keep their effect. Only the main thread can watch signals.
    """
    counters: dict[int, _Counter] = {}
    if threading.current_thread() is threading.main_thread():
        for number in numbers:
            if callable(handler := signal.getsignal(number)) and handler not in _DEFAULTS:
                counters[number] = handler if isinstance(handler, _Counter) else _Counter(handler)
                counters[number].watchers += 1  # The blocks of concurrent tasks can end in any order.
                signal.signal(number, counters[number])
    before = sum(each.calls for each in counters.values())
    try:
        yield lambda: sum(each.calls for each in counters.values()) > before
    finally:
        for each, counter in counters.items():
            counter.watchers -= 1
            current: object = signal.getsignal(each)
            # The garbage collector can end the block in any thread.
            is_main = threading.current_thread() is threading.main_thread()
            if is_main and not counter.watchers and current is counter:
                signal.signal(each, counter.handler)


def _restore(number: int) -> None:
    if (earlier := _replaced.get(number)) is not None:
        signal.signal(number, earlier)
        _replaced.pop(number, None)


def _before_fork() -> None:
    # Python discards the signals that a child catches before its fork hooks have run, so they must wait.
    if sys.platform != "win32":
        _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, list(_replaced))


def _after_fork() -> None:
    mask = vars(_forking).pop("mask", None)  # uWSGI may run only the child's hook.
    if sys.platform != "win32" and mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _in_child() -> None:
    for number in list(_replaced):
        _restore(number)
    _after_fork()


at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_in_child)
