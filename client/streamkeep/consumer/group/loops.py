"""Detects whether the application raised an exception while processing records, so that those records are not
committed.

`ReadingTask` watches the asyncio task that reads from the consumer. `LoopWatcher` watches `for` loops over
the consumer.

Python does not tell an iterator how its loop ended. But CPython finalizes the iterator as soon as the loop
ends, so the finalizer can inspect the current bytecode instruction. If that instruction does not show how the
loop ended, the result is `Outcome.UNKNOWN`. A `break` or `return` counts as success only if no exception
handler leads to it.
"""

from __future__ import annotations

import asyncio
import dis
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Coroutine, Generator, Iterator
from enum import Enum, auto
from functools import lru_cache
from itertools import pairwise
from types import CodeType, FrameType
from typing import Any, TypeVar

from streamkeep_common.client_log import get_logger

T = TypeVar("T")

_LOOP_HEADS = ("FOR_ITER", "GET_ANEXT")
_FILLERS = ("CACHE", "EXTENDED_ARG", "NOP")
"""These can stand between the creation of an iterator and the head of its loop."""
_LOOP_EXITS = ("POP_TOP", "POP_ITER")
"""The bytecode instructions that show that the application left its `for` loop with `break` or `return`, not
with an exception.
"""
# Either the generator that contains the loop was closed, or the read itself raised.
_OUTSIDE_THE_BODY = ("YIELD_VALUE", "END_ASYNC_FOR")
"""The bytecode instructions that show that the application's `for` loop was ended by something outside its
body.
"""
_ENDS_FLOW = ("JUMP_FORWARD", "JUMP_BACKWARD", "RETURN_VALUE", "RETURN_CONST", "RAISE_VARARGS", "RERAISE")
"""Name prefixes of the instructions after which the next one does not run. If one is missing here, more loops
are doubted and no record is skipped.
"""

_logger = get_logger(__name__)


class Outcome(Enum):
    """Whether the application succeeded in processing the records from its most recent read."""

    UNKNOWN = auto()
    PROCESSED = auto()
    FAILED = auto()
    DOUBTFUL = auto()
    """The loop ended with `break` or `return`, but may have caught an exception before."""


class LoopWatcher:
    """Detects whether the application's `for` loop over a consumer ends with an exception, so that
    unprocessed records are not committed. It does nothing for a consumer without a group.

    The result is in `outcome`, which the consumer must reset to UNKNOWN on every read.
    """

    def __init__(self, *, has_group: bool) -> None:
        self.outcome = Outcome.UNKNOWN
        self._has_group = has_group

    def iterator(self, source: Iterator[T], caller: FrameType) -> Iterator[T]:
        return _SyncLoop(self, source, caller) if self._has_group else source

    def async_iterator(self, source: AsyncIterator[T], caller: FrameType) -> AsyncIterator[T]:
        return _AsyncLoop(self, source, caller) if self._has_group else source

    def generator(self, source: Generator[T, None, None]) -> Generator[T, None, None]:
        return _Generator(self, source) if self._has_group else source

    def async_generator(self, source: AsyncGenerator[T, None]) -> AsyncGenerator[T, None]:
        return _AsyncGenerator(self, source) if self._has_group else source


@lru_cache(maxsize=256)
def _outcome(code: CodeType, *, began_at: int, ended_at: int) -> Outcome:
    """Infer whether a `for` loop ended normally or by an exception, from the bytecode offsets at which its
    iterator was created and released.
    """
    names = [dis.opname[each] for each in code.co_code[::2]]
    first, last = names[began_at // 2], names[ended_at // 2]
    if last in _LOOP_EXITS:
        if names[ended_at // 2 - 1] == "END_FOR":
            return Outcome.UNKNOWN  # An adapter such as `takewhile` ran out, and may have dropped a record.
        return Outcome.DOUBTFUL if ended_at in _after_handlers(code, began_at) else Outcome.PROCESSED
    # An adapter such as `islice` may release the iterator at any instruction without an exception.
    second = next((name for name in names[began_at // 2 + 1 :] if name not in _FILLERS), "")
    is_direct = first in ("GET_ITER", "GET_AITER") and second in _LOOP_HEADS
    return Outcome.FAILED if is_direct and last not in _OUTSIDE_THE_BODY else Outcome.UNKNOWN


def _after_handlers(code: CodeType, began_at: int) -> set[int]:
    """Return the offsets of the instructions that can run after an `except`, `finally` or `with` has received
    an exception, without passing the start of the loop at `began_at`.
    """
    bytecode: Any = dis.Bytecode(code)
    instructions = list(bytecode)
    following: dict[int, list[int]] = {each.offset: [] for each in instructions}
    for each, after in pairwise(instructions):
        if not each.opname.startswith(_ENDS_FLOW):
            following[each.offset].append(after.offset)
    for each in instructions:
        following[each.offset] += [each.argval] if each.opcode in dis.hasjrel else []
        following[each.offset] += [
            entry.target for entry in bytecode.exception_entries if entry.start <= each.offset < entry.end
        ]
    # While a call runs, the frame's offset may be that of a cache entry after the instruction.
    start = max(offset for offset in following if offset <= began_at)
    reached, waiting = {start}, [each.offset for each in instructions if each.opname == "PUSH_EXC_INFO"]
    while waiting:
        if (offset := waiting.pop()) not in reached:
            reached.add(offset)
            waiting += following[offset]
    return reached


class _Loop:
    """Wraps a consumer's iterator for a single `for` statement. That statement holds the only reference to
    the wrapper, so the wrapper's finalizer runs as soon as the loop ends and can record how it ended.
    """

    def __init__(self, watcher: LoopWatcher, source: Any, caller: FrameType) -> None:
        self._watcher, self._source = watcher, source
        self._code, self._began_at = caller.f_code, caller.f_lasti

    def __getattr__(self, name: str) -> Any:
        """Forward attribute access to the wrapped iterator, because a program may use the result of `iter`
        like the iterator itself, for example to close it.
        """
        return getattr(self._source, name)

    def __del__(self) -> None:
        frame = sys._getframe().f_back
        if frame is not None and frame.f_code is self._code and self._watcher.outcome is Outcome.UNKNOWN:
            self._watcher.outcome = _outcome(self._code, began_at=self._began_at, ended_at=frame.f_lasti)


class _SyncLoop(_Loop, Iterator[T]):
    def __next__(self) -> T:
        item: T = self._source.__next__()
        return item


class _AsyncLoop(_Loop, AsyncIterator[T]):
    def __anext__(self) -> Awaitable[T]:
        item: Awaitable[T] = self._source.__anext__()
        return item


class _Generator(Generator[T, None, None]):
    """Wraps a consumer's generator so that each `for` statement over it gets a separate iterator, which
    detects whether that loop ends with an exception.
    """

    def __init__(self, watcher: LoopWatcher, source: Generator[T, None, None]) -> None:
        self._watcher, self._source = watcher, source

    def __iter__(self) -> Any:
        return _SyncLoop(self._watcher, self, sys._getframe(1))

    def send(self, value: None) -> T:
        self._watcher.outcome = Outcome.UNKNOWN
        return self._source.send(value)

    def throw(self, *error: Any) -> T:
        return self._source.throw(*error)

    def close(self) -> None:
        self._source.close()


class _AsyncGenerator(AsyncGenerator[T, None]):
    """An async generator that detects whether each `async for` loop over it ends with an exception, so that
    unprocessed records are not committed.
    """

    def __init__(self, watcher: LoopWatcher, source: AsyncGenerator[T, None]) -> None:
        self._watcher, self._source = watcher, source

    def __aiter__(self) -> AsyncIterator[T]:
        return _AsyncLoop(self._watcher, self, sys._getframe(1))

    def asend(self, value: None) -> Coroutine[Any, Any, T]:
        self._watcher.outcome = Outcome.UNKNOWN
        return self._source.asend(value)

    def athrow(self, *error: Any) -> Coroutine[Any, Any, T]:
        return self._source.athrow(*error)

    def aclose(self) -> Coroutine[Any, Any, None]:
        return self._source.aclose()


class ReadingTask:
    """Remembers which task last read from the consumer, and which exception it was handling at the time."""

    def __init__(self) -> None:
        self._task: asyncio.Task[Any] | None = asyncio.current_task()
        self._cancellations = 0 if self._task is None else self._task.cancelling()
        self._handled = sys.exception()  # A whole loop may run inside an `except` block.

    def has_failed(self) -> bool:
        """Return whether processing of the last records seems to have failed: the caller is handling an
        exception raised since the last read, or the task that read was cancelled or has raised.
        """
        if sys.exception() not in (None, self._handled):
            return True
        task = self._task
        if task is None:
            return False
        if task.cancelled() or task.cancelling() > self._cancellations:
            return True
        error = task.exception() if task.done() else None
        if error is not None:  # asyncio no longer reports an exception that has been retrieved.
            _logger.warning(
                "the most recent records are not committed and will be read again, because the asyncio "
                "task that read them raised %r",
                error,
            )
        return error is not None

    def runs_elsewhere(self) -> bool:
        """Whether the consumer was last read by another asyncio task that is still running."""
        return self._task is not None and self._task is not asyncio.current_task() and not self._task.done()
