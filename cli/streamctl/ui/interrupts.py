"""Runs coroutines so that Ctrl-C and similar signals cancel them, and their `finally` blocks run."""

from __future__ import annotations

import asyncio
import os
import signal
import stat
import sys
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from importlib import import_module
from importlib.util import find_spec
from typing import Any, TypeVar

from streamkeep_common.platforms import IS_UNIX

T = TypeVar("T")
_HANGUP: signal.Signals | None = getattr(signal, "SIGHUP", None)  # Windows has none.
SIGNALS = (signal.SIGINT, signal.SIGTERM, *([_HANGUP] if _HANGUP else []))


def run(work: Coroutine[Any, Any, T], *, for_reader: bool = False, is_server: bool = False) -> T:
    """Like asyncio.run, but a signal such as Ctrl-C cancels `work`, and then raises KeyboardInterrupt.

    KeyboardInterrupt is not raised if `work` handles the cancellation. With `for_reader`, BrokenPipeError is
    raised as soon as the program that reads stdout closes the pipe, even while nothing is being written.
    A server runs on uvloop, if that is installed.
    """
    before = {number: signal.signal(number, _interruption.on_signal) for number in heeded_signals()}
    try:
        runner = import_module("uvloop") if is_server and find_spec("uvloop") else asyncio
        result: T = runner.run(_interruption.around(work, for_reader=for_reader))
        return result
    except asyncio.CancelledError:
        raise _interruption.cause or KeyboardInterrupt() from None
    finally:
        _interruption.reset()
        for number, handler in before.items():
            signal.signal(number, handler)


@contextmanager
def raising_on_signals() -> Iterator[None]:
    """Make signals raise KeyboardInterrupt inside the block.

    Use it within `run` around a call that may block forever, such as a write to a full pipe, during which the
    event loop cannot deliver a cancellation. A pending signal or broken pipe is raised on entry.
    """
    _interruption.raises = True
    try:
        if _interruption.is_pending:
            raise _interruption.cause or KeyboardInterrupt
        yield
    finally:
        _interruption.raises = False


def heeded_signals() -> list[signal.Signals]:
    """Return the signals to handle. SIGHUP stays ignored if it was ignored at startup, as under nohup."""
    return [each for each in SIGNALS if each != _HANGUP or signal.getsignal(each) is not signal.SIG_IGN]


class _Interruption:
    """Cancels the command's task on the first signal or broken pipe. Later ones cannot disturb cleanup."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Forget the task and any earlier interruption, so that the next task can be interrupted."""
        self.cause: BaseException | None = None
        self.is_pending = False
        """Whether an interruption has occurred but the task has not been cancelled yet."""
        self.raises = False
        self._task: asyncio.Task[Any] | None = None

    def on_signal(self, *_: object) -> None:
        """Cancel the running task in response to a signal.

        This is a plain signal handler. An event loop's handler would not run while the loop is blocked, so
        the signal would go unnoticed.
        """
        if self.raises:
            raise KeyboardInterrupt
        self._stop(KeyboardInterrupt())

    async def around(self, work: Coroutine[Any, Any, T], *, for_reader: bool) -> T:
        loop, self._task = asyncio.get_running_loop(), asyncio.current_task()
        if self.is_pending:
            self._tell()
        pipe = _stdout_pipe() if for_reader and IS_UNIX else None
        if pipe is not None:
            # The write end of a pipe polls as readable only when its other end has been closed.
            loop.add_reader(pipe, self._lose_reader, pipe)
        return await work

    def _lose_reader(self, pipe: int) -> None:
        asyncio.get_running_loop().remove_reader(pipe)
        self._stop(BrokenPipeError())

    def _stop(self, cause: BaseException) -> None:
        if self.cause is not None:
            return
        self.cause, self.is_pending = cause, True
        if self._task is not None and not self._task.done():
            self._task.get_loop().call_soon_threadsafe(self._tell)

    def _tell(self) -> None:
        assert self._task is not None
        self.is_pending = False
        self._task.cancel()


_interruption = _Interruption()


def _stdout_pipe() -> int | None:
    """Return the descriptor of stdout if it is a pipe, and None otherwise."""
    try:
        descriptor = sys.stdout.fileno()
    except OSError:
        return None
    return descriptor if stat.S_ISFIFO(os.fstat(descriptor).st_mode) else None
