"""A background thread with an event loop, which both synchronous and asynchronous tests can call.

With its own loop, a cluster keeps running while a test blocks, and outlives an asynchronous test's loop.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final, ParamSpec, TypeVar

from streamkeep.blocking.loop_call import call_on
from streamkeep_common.frozen_clocks import keep_ticking
from streamkeep_common.platforms import require_real_threads
from streamkeep_common.tasks import cancel_and_wait

P = ParamSpec("P")
T = TypeVar("T")

THREAD_NAME: Final = "streamkeep-testing"


class Background:
    """Runs a test cluster's event loop in a background thread. The thread is a daemon, so that an unclosed
    cluster cannot keep the process from exiting.
    """

    def __init__(self, make_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
        self._make_loop = make_loop
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._process_id = os.getpid()

    @property
    def is_here(self) -> bool:
        """Whether the thread exists in this process. False in a forked child and during interpreter
        shutdown."""
        return os.getpid() == self._process_id and not sys.is_finalizing()

    @property
    def is_current(self) -> bool:
        """Whether the caller is on the loop's own thread, where waiting would deadlock."""
        return self._thread is threading.current_thread()

    def start(self) -> None:
        """Create the loop and start its thread."""
        assert self._loop is None, "the loop is already running"
        require_real_threads("A test cluster")
        self._loop = keep_ticking(self._make_loop())
        self._thread = threading.Thread(target=self._loop.run_forever, name=THREAD_NAME, daemon=True)
        self._thread.start()

    def call(self, work: Callable[P, Coroutine[Any, Any, T]], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a coroutine on the loop and block for its result. Ctrl-C cancels it."""
        return call_on(self._running(), partial(work, *args, **kwargs))

    async def answer(self, work: Callable[P, Coroutine[Any, Any, T]], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a coroutine on the background loop like `call`, but await its result from another event loop
        instead of blocking.
        """
        loop = self._running()
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work(*args, **kwargs), loop))

    def end(self) -> None:
        """Cancel the remaining tasks, stop the thread and close the loop."""
        if self._loop is None or self._thread is None:
            return
        self.call(_cancel_others)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()
        self._loop = self._thread = None

    def _running(self) -> asyncio.AbstractEventLoop:
        assert self._loop is not None, "the loop is not running"
        if not self.is_here:
            raise RuntimeError(
                "this process was forked from the one that runs the cluster, and cannot reach it: start the "
                "cluster with processes=True, and give the child its bootstrap"
            )
        return self._loop


async def _cancel_others() -> None:
    await cancel_and_wait(*(asyncio.all_tasks() - {asyncio.current_task()}))
    await asyncio.get_running_loop().shutdown_asyncgens()
