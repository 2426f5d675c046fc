"""The background thread and event loop that all blocking clients of a process share.

This module starts the thread and handles forks and interpreter exit. It knows clients only as resources that
can be closed.
"""

from __future__ import annotations

import asyncio
import atexit
import threading
import weakref
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, Protocol, TypeVar, TypeVarTuple

from streamkeep.blocking.loop_call import call_on
from streamkeep_common import client_log
from streamkeep_common.platforms import at_fork, require_real_selectors, require_real_threads
from streamkeep_common.tasks import start_task

T = TypeVar("T")
Ts = TypeVarTuple("Ts")

THREAD_NAME = "streamkeep-blocking"

_EXIT_S = 1.0
"""How long interpreter exit waits for pending deliveries."""
_STUCK_S = 5.0
"""At interpreter exit, an event loop that has not stopped after this long is assumed to be stuck in user
code, and is abandoned.
"""

_FORKED = (
    "this process was forked after streamkeep.blocking had been used in its parent, and neither its thread "
    "nor gRPC survives a fork, even if all clients are closed; start the process with the 'spawn' method, or "
    "let the parent only construct clients"
)
_ENDED = "the interpreter is shutting down: streamkeep.blocking can no longer be used"
_ITSELF = "streamkeep.blocking was called from its own thread, where it would wait for itself"
_INTERRUPTING = (
    "a signal handler has interrupted a `send`, which cannot continue until the handler returns: have the "
    "handler set a flag, or raise SystemExit, and close the producer outside of it"
)


class LoopResource(Protocol):
    """An object that owns something on the background event loop, and must be closed at interpreter exit."""

    def forget(self) -> None:
        """Discard the resource's state in a child process after a fork. This must not wait for a lock,
        because the thread that held the lock does not exist in the child.
        """

    def warn_unclosed(self) -> None:
        """Issue a ResourceWarning that the resource was not closed."""

    async def leave(self) -> None:
        """Close the resource at shutdown. Runs on the background event loop."""


class Portal:
    """Lets other threads run work on the SDK's background event loop. The loop's daemon thread starts on the
    first call.
    """

    def __init__(self) -> None:
        self.lost = ""
        """The reason why the loop can no longer be used, or empty while it can."""
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._starting = threading.Lock()
        self._resources: dict[LoopResource, None] = {}
        self._guards: dict[int, weakref.ref[threading.Condition]] = {}

    @property
    def has_started(self) -> bool:
        return self._loop is not None

    def call(self, work: Callable[[], Coroutine[Any, Any, T]], *, timeout_ms: int | None = None) -> T:
        """Run a coroutine function on the background event loop, wait for it and return its result. If the
        wait times out (TimeoutError) or is interrupted, the coroutine is cancelled.
        """
        self.check_holds_no_lock()
        return call_on(self._running(), work, float("inf") if timeout_ms is None else timeout_ms / 1_000)

    def post(self, work: Callable[[*Ts], object], *arguments: *Ts) -> None:
        """Schedule a function on the loop without waiting. Functions run in the order posted."""
        self._running(from_anywhere=True).call_soon_threadsafe(work, *arguments)

    def check_may_wait(self) -> None:
        """Raise RuntimeError if called on the event loop's own thread, where a blocking call would deadlock.
        A consumer's serializers and most interceptor methods run on that thread.
        """
        if self._thread is threading.current_thread():
            raise RuntimeError(_ITSELF)

    def guard(self, lock: threading.Condition) -> None:
        """Register a lock that the background event loop acquires, so that `check_holds_no_lock` can detect
        the deadlock of a thread that waits for the loop while it holds the lock.
        """
        key = id(lock)
        self._guards[key] = weakref.ref(lock, lambda _gone: self._guards.pop(key, None))

    def check_holds_no_lock(self) -> None:
        """Raise RuntimeError if the calling thread holds a lock that the event loop needs, because waiting
        for the loop would then deadlock.

        This happens when a signal handler interrupts a `send` and calls the SDK itself.
        """
        for guard in list(self._guards.values()):
            lock = guard()
            if lock is None:
                continue
            try:
                lock.notify(0)
            except RuntimeError:  # this thread does not hold the lock
                continue
            raise RuntimeError(_INTERRUPTING)

    def register(self, resource: LoopResource) -> None:
        """Register a resource to be closed at interpreter exit. Registering it again has no effect."""
        if self.lost:
            raise RuntimeError(self.lost)
        require_real_threads()
        self._resources[resource] = None

    def unregister(self, resource: LoopResource) -> None:
        """Forget a resource that is closed or closing."""
        self._resources.pop(resource, None)

    def _running(self, *, from_anywhere: bool = False) -> asyncio.AbstractEventLoop:
        if self.lost:
            raise RuntimeError(self.lost)
        if not from_anywhere:
            self.check_may_wait()
        return self._loop or self._start()

    def _start(self) -> asyncio.AbstractEventLoop:
        require_real_threads()
        require_real_selectors()
        with self._starting:
            if self._loop is None:
                loop = asyncio.new_event_loop()
                thread = threading.Thread(target=_serve, args=[loop], name=THREAD_NAME, daemon=True)
                thread.start()
                client_log.relay_from(thread)
                self._thread, self._loop = thread, loop
        return self._loop

    # --- fork and exit ---

    def forget(self) -> None:
        """Make all further blocking calls raise RuntimeError. Called in a child process after a fork, where
        the event loop's thread does not exist.
        """
        self._starting = threading.Lock()
        if self._loop is None or self.lost:
            return
        self.lost = _FORKED
        # The loop never runs here. It could only report the parent's tasks, as their copies are collected.
        self._loop.set_exception_handler(lambda _loop, _context: None)
        for resource in self._resources:
            resource.forget()
        self._resources.clear()

    def end(self) -> None:
        """At interpreter exit, wait briefly for pending deliveries and stop the thread."""
        if self.lost or self._loop is None or self._thread is None:
            return
        resources = list(self._resources)
        self._resources.clear()
        try:
            for resource in resources:
                resource.warn_unclosed()
        finally:  # the first warning raises if warnings are errors
            self._stop(self._loop, self._thread, resources)

    def _stop(
        self, loop: asyncio.AbstractEventLoop, thread: threading.Thread, resources: list[LoopResource]
    ) -> None:
        try:
            self.call(partial(_leave, resources), timeout_ms=round(_STUCK_S * 1_000))
        finally:
            self.lost = _ENDED
            loop.call_soon_threadsafe(loop.stop)
            thread.join(_EXIT_S)
            client_log.flush()
        if not thread.is_alive():
            loop.close()


def _serve(loop: asyncio.AbstractEventLoop) -> None:
    """Run the loop until it is stopped. A task that exits must not end every blocking client."""
    while True:
        with suppress(SystemExit, KeyboardInterrupt):  # The task keeps the exception for whoever awaits it.
            loop.run_forever()
            return


async def _leave(resources: list[LoopResource]) -> None:
    """Shut down the background event loop's work: close `resources`, then cancel all other tasks."""
    leaving = [start_task(resource.leave()) for resource in resources]
    if leaving:
        await asyncio.wait(leaving, timeout=_EXIT_S)
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    if others:
        await asyncio.wait(others, timeout=_EXIT_S)


PORTAL = Portal()
"""The background event loop that all blocking clients of this process share."""


at_fork(after_in_child=PORTAL.forget)
atexit.register(PORTAL.end)
"""The exit handler is registered at import, not on first use, so that the application's own exit handlers run
before it.
"""
