"""Keeps a stopped application from waiting forever.

A read of a topic has no timeout: it outlasts open transactions and outages, and even the loss of the cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from threading import Event
from typing import Any, ParamSpec, TypeVar

from streamkeep.streams.runtime.loop_calls import on_loop
from streamkeep_common.seams.clock import Clock
from streamkeep_common.tasks import cancel_and_wait, start_task

P = ParamSpec("P")
T = TypeVar("T")

GRACE_S = 5.0
"""How long a stopped application continues to wait, so that it can still commit if the wait is short."""
_CHECK_S = 0.1


class AbandonedError(Exception):
    """The application was stopped while it waited. The run ends, and the next one resumes from the last
    commit.
    """


class Stopping:
    """The request to stop a run, and the waits that give way to it."""

    def __init__(self, requested: Event, clock: Clock, grace_s: float) -> None:
        self.is_requested = requested.is_set
        self._now_s = clock.monotonic
        self._grace_s = grace_s
        self._noticed_s: float | None = None

    def check(self) -> None:
        """Raise AbandonedError if the run should have ended by now."""
        if not self.is_requested():
            return
        if self._noticed_s is None:
            self._noticed_s = self._now_s()
        if self._now_s() >= self._noticed_s + self._grace_s:
            raise AbandonedError

    def wait_for(self, work: Callable[P, Coroutine[Any, Any, T]], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a coroutine function on the SDK's background event loop, and return its result. It is cancelled
        once `check` raises.
        """
        return on_loop(self._watch, partial(work, *args, **kwargs))

    async def _watch(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        task = start_task(work())
        try:
            while (await asyncio.wait([task], timeout=_CHECK_S))[1]:
                self.check()
            return task.result()
        finally:
            await cancel_and_wait(task)
