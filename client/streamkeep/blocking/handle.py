"""The base class of the blocking clients, which wrap asyncio clients on the background event loop."""

from __future__ import annotations

import asyncio
import warnings
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from functools import partial
from types import TracebackType
from typing import Any, ParamSpec, Protocol, Self, TypeVar

from streamkeep.blocking.portal import PORTAL
from streamkeep_common.tasks import start_task

P = ParamSpec("P")
T = TypeVar("T")


class Closable(Protocol):
    """An asyncio SDK object that lives on the background event loop and must be closed."""

    async def close(self) -> None: ...


class OwnedResource:
    """Tracks whether an asyncio SDK object is in use, so that it can be closed if the application forgets to.

    It must not reference the object's blocking wrapper (`Handle`), because a missing `close` is detected when
    the wrapper is garbage-collected.
    """

    def __init__(self, name: str, thing: Closable, on_fork: Callable[[], None] | None) -> None:
        self._on_fork = on_fork
        self._warning = f"{name} was not closed"
        self._thing = thing
        self._is_taken = False
        self._is_over = False
        self._closing: asyncio.Task[None] | None = None

    def take(self) -> None:
        """Mark the wrapped asyncio client as in use, so that it is closed at exit. Repeated calls do nothing.

        Raises RuntimeError if the background event loop no longer exists, as after a fork.
        """
        if not (self._is_taken or self._is_over):
            PORTAL.register(self)
            self._is_taken = True

    def end(self) -> None:
        """Record that the application is closing the asyncio object, so that it needs no automatic
        cleanup.
        """
        self._is_over = True
        PORTAL.unregister(self)

    def abandon(self) -> None:
        """Close the asyncio object in the background and warn, if its blocking wrapper was garbage-collected
        without a call to `close`.
        """
        if not self._is_taken or self._is_over:
            return
        if PORTAL.has_started:
            PORTAL.post(self._begin_to_close)
            self.warn_unclosed()
        else:  # Nothing is open, and starting a thread at interpreter exit would hang.
            self.end()

    def forget(self) -> None:
        self._is_over = True
        if self._on_fork is not None:
            self._on_fork()

    def warn_unclosed(self) -> None:
        if not self._is_over:
            self._is_over = True
            warnings.warn(self._warning, ResourceWarning, stacklevel=3)

    async def leave(self) -> None:
        self._begin_to_close()
        assert self._closing is not None, "closing has started"
        await self._closing
        PORTAL.unregister(self)

    def _begin_to_close(self) -> None:
        if self._closing is None:
            self._closing = start_task(self._thing.close())
            self._closing.add_done_callback(lambda _closed: PORTAL.unregister(self))


class Handle(ABC):
    """The base class of the blocking clients. It forwards calls to an asyncio SDK object on the background
    event loop.

    The constructor takes that object (`thing`) and an optional callback (`on_fork`). The callback runs in the
    child process after a fork, and must not wait for a lock.
    """

    _resource: OwnedResource | None = None

    def __init__(self, thing: Closable, *, on_fork: Callable[[], None] | None = None) -> None:
        self._resource = OwnedResource(repr(self), thing, on_fork)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __del__(self) -> None:
        if self._resource is not None:
            self._resource.abandon()

    @abstractmethod
    def close(self) -> None:
        """Release all resources."""

    def _call(self, work: Callable[P, Coroutine[Any, Any, T]], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a coroutine function on the background event loop, wait for it and return its result."""
        self._taken().take()
        return PORTAL.call(partial(work, *args, **kwargs))

    def _run(self, work: Callable[[], T]) -> T:
        """Run a plain function on the background event loop, wait for it and return its result."""
        return self._call(_call_now, work)

    def _leave(
        self, close: Callable[P, Coroutine[Any, Any, None]], *args: P.args, **kwargs: P.kwargs
    ) -> None:
        """Run `close` on the background event loop and wait for it. Does nothing if that loop no longer
        exists, as after a fork or at interpreter exit.
        """
        if not PORTAL.lost:
            PORTAL.check_holds_no_lock()
            self._taken().end()
            PORTAL.call(partial(close, *args, **kwargs))

    def _taken(self) -> OwnedResource:
        assert self._resource is not None, "the handle was used before it was initialized"
        return self._resource


async def _call_now(work: Callable[[], T]) -> T:
    return work()
