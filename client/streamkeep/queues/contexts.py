"""Runs a coroutine with context variables of its own, at a tenth of the cost of a task."""

from __future__ import annotations

import types
from collections.abc import Awaitable, Callable, Generator
from contextvars import Context
from typing import Any, TypeVar

from streamkeep.queues.threads import as_failure

T = TypeVar("T")


@types.coroutine
def in_context(context: Context, work: Awaitable[T]) -> Generator[Any, Any, T]:
    """Await `work` in the current task, but run each of its steps in `context`."""
    steps: Any = work if type(work) is types.CoroutineType else work.__await__()
    step: Callable[[Any], Any] = steps.send
    given: Any = None
    while True:
        try:
            awaited = context.run(step, given)
        except StopIteration as ended:
            return ended.value  # type: ignore[no-any-return]
        except GeneratorExit as error:  # The work raised it, and the caller would take it for being closed.
            raise as_failure(error) from error
        try:
            step, given = steps.send, (yield awaited)
        except GeneratorExit:
            context.run(steps.close)
            raise
        except BaseException as error:
            step, given = steps.throw, error
