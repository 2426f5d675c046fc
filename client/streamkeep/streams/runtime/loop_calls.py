"""How a run calls the SDK's background event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, ParamSpec, TypeVar

from streamkeep.blocking.portal import PORTAL
from streamkeep_common.forks import Process, this_process
from streamkeep_common.tasks import cancel_and_wait, start_task

P = ParamSpec("P")
T = TypeVar("T")

_runner: ContextVar[Process | None] = ContextVar("runner", default=None)


@contextmanager
def only_in_this_process() -> Iterator[None]:
    """Keep a child that the application's code forks from continuing or closing its parent's run."""
    token = _runner.set(this_process())
    try:
        yield
    finally:
        _runner.reset(token)


def on_loop(work: Callable[P, Coroutine[Any, Any, T]], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a coroutine function on the SDK's background event loop, and wait for its result."""
    if (runner := _runner.get()) is not None and not runner.is_current:
        raise RuntimeError(
            "this process was forked after the application had started, and cannot continue it"
        )
    return PORTAL.call(partial(work, *args, **kwargs))


def on_loop_while(meanwhile: Callable[[], None], work: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Like `on_loop`, but call `meanwhile` again and again instead of blocking."""

    async def start() -> asyncio.Task[T]:
        return start_task(work())

    task = on_loop(start)
    try:
        while not task.done():
            meanwhile()
    except BaseException:
        on_loop(cancel_and_wait, task)
        raise
    return task.result()
