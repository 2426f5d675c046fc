"""An event loop that runs in a greenlet, for processes whose threads gevent has patched."""

from __future__ import annotations

import asyncio
from typing import Any

import greenlet
from gevent.event import Event
from gevent.selectors import GeventSelector

from streamkeep_common.forks import never_finalize, this_process


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return a loop for the calling greenlet to run."""
    _keep_running_loop_private()
    return asyncio.SelectorEventLoop(_Selector())


class _Selector(GeventSelector):
    """Halts the loop in a forked child. Unlike a thread, its greenlet survives a fork."""

    def __init__(self) -> None:
        super().__init__()
        self._is_here = this_process().flag

    def select(self, timeout: float | None = None) -> Any:
        events = super().select(timeout)
        if not self._is_here[0]:
            self.close()
            never_finalize(greenlet.getcurrent())
            Event().wait()
        return events


def _keep_running_loop_private() -> None:
    """Give the calling greenlet a running loop of its own, as a thread would have.

    Otherwise all greenlets would appear to be coroutines, in which Django refuses to query its database.
    """
    own, previous = greenlet.getcurrent(), greenlet.gettrace()
    suspended = asyncio._get_running_loop()
    asyncio._set_running_loop(None)

    def on_switch(event: str, greenlets: tuple[object, object]) -> None:
        nonlocal suspended
        if own in greenlets:
            resumed, suspended = suspended, asyncio._get_running_loop()
            asyncio._set_running_loop(resumed)
        if previous is not None:
            previous(event, greenlets)

    greenlet.settrace(on_switch)
