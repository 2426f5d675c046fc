"""The base class of the blocking clients, which wrap asyncio clients on the background event loop."""

from __future__ import annotations

import asyncio
import warnings
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import Any, ParamSpec, Protocol, Self, TypeVar

from streamkeep.blocking.portal import PORTAL
from streamkeep_common.errors import ClosedError
from streamkeep_common.forks import Flag, this_process
from streamkeep_common.tasks import start_task

P = ParamSpec("P")
T = TypeVar("T")

_Deliver = Callable[[], Coroutine[Any, Any, None]]


class Closable(Protocol):
    """An asyncio SDK object that lives on the background event loop and must be closed."""

    async def close(self) -> None: ...


class OwnedResource:
    """Tracks whether an asyncio SDK object is in use, so that it can be closed if the application forgets to.

    It must not reference the object's blocking wrapper (`Handle`), because a missing `close` is detected when
    the wrapper is garbage-collected.
    """

    def __init__(
        self, name: str, thing: Closable, shared: OwnedResource | None, deliver: _Deliver | None
    ) -> None:
        """`shared` is the resource of the client that `thing` was given, if any."""
        self._shared = shared
        self._deliver = deliver
        self._is_here: Flag | None = None
        self._warning = f"{name} was not closed"
        self._thing = thing
        self._is_taken = False
        self._is_over = False
        self._closing: asyncio.Task[None] | None = None

    @property
    def is_inherited(self) -> bool:
        if self._is_here is None:
            return self._shared is not None and self._shared.is_inherited
        return not self._is_here[0]

    @property
    def buffers_records(self) -> bool:
        return self._deliver is not None

    def bind(self) -> Flag:
        """Tie the object to this process, which is about to use it, and return the process's flag."""
        if self._is_here is None:
            self._is_here = this_process().flag if self._shared is None else self._shared.bind()
        return self._is_here

    def take(self) -> None:
        """Mark the wrapped asyncio client as in use, so that it is closed at exit. Repeated calls do nothing.

        Raises RuntimeError if the background event loop no longer exists.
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
        if not self._is_taken or self._is_over or self.is_inherited:
            return
        if PORTAL.has_started:
            PORTAL.post(self._begin_to_close)
            self.warn_unclosed()
        else:  # Nothing is open, and starting a thread at interpreter exit would hang.
            self.end()

    async def deliver(self) -> None:
        if self._deliver is None:
            return
        if self._closing is None:
            with suppress(ClosedError):  # Another thread is closing the producer, which delivers too.
                await self._deliver()
        if self._closing is not None:
            await asyncio.wait([self._closing])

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
            self._closing = start_task(self._close())
            self._closing.add_done_callback(lambda _closed: PORTAL.unregister(self))

    async def _close(self) -> None:
        await self.deliver_for_users()  # A function that returns drops a client together with its producers.
        await self._thing.close()

    async def deliver_for_users(self) -> None:
        """Wait for the buffered records of the open producers that share this client."""
        for user in PORTAL.resources():
            if isinstance(user, OwnedResource) and user._shared is self:
                await user.deliver()


class Handle(ABC):
    """The base class of the blocking clients. It forwards calls to an asyncio SDK object on the background
    event loop.

    The constructor takes that object (`thing`), the client's `bootstrap` argument, and for a producer the
    function that waits for its buffered records. Once used, the object belongs to one process. A forked child
    never touches it, and gets either a new one from `_start_afresh`, or an error.
    """

    _resource: OwnedResource | None = None

    def __init__(self, thing: Closable, bootstrap: object = None, *, deliver: _Deliver | None = None) -> None:
        self._shared = bootstrap if isinstance(bootstrap, Handle) else None
        self._was_closed = False
        self._is_here: Flag = b"\0"
        """Set while the object is known to belong to this process."""
        shared = None if self._shared is None else self._shared._taken()
        self._resource = OwnedResource(repr(self), thing, shared, deliver)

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
        self._check_process()
        self._use()
        return PORTAL.call(partial(work, *args, **kwargs))

    def _run(self, work: Callable[[], T]) -> T:
        """Run a plain function on the background event loop, wait for it and return its result."""
        return self._call(_call_now, work)

    def _leave(
        self, close: Callable[P, Coroutine[Any, Any, None]], *args: P.args, **kwargs: P.kwargs
    ) -> None:
        """Run `close` on the background event loop and wait for it. Does nothing if that loop no longer
        exists, or if the object belongs to the parent of this process.
        """
        if self._is_out_of_reach:
            self._was_closed = True
            return
        PORTAL.check_holds_no_lock()
        self._was_closed = True
        self._taken().bind()
        self._taken().end()
        PORTAL.call(partial(close, *args, **kwargs))

    @property
    def _is_out_of_reach(self) -> bool:
        return bool(PORTAL.lost) or self._taken().is_inherited

    def _use(self) -> None:
        self._taken().take()
        self._is_here = self._taken().bind()

    def _check_process(self) -> None:
        """Replace an inherited object, or raise. Call this before reading an attribute that holds it."""
        if not self._is_here[0] and self._taken().is_inherited:
            PORTAL.call(self._replace_if_inherited)

    async def _replace_if_inherited(self) -> None:
        """This never suspends, so of several threads only the first replaces the object."""
        if not self._taken().is_inherited:
            return
        if self._was_closed:
            raise ClosedError(f"the {type(self).__name__} is closed")
        if self._shared is not None:
            await self._shared._replace_if_inherited()
        await self._start_afresh()

    async def _start_afresh(self) -> None:
        """Create a new object, and then call this class's constructor again."""
        raise inherited_error(type(self).__name__)

    def _taken(self) -> OwnedResource:
        assert self._resource is not None, "the handle was used before it was initialized"
        return self._resource


def inherited_error(what: str) -> RuntimeError:
    return RuntimeError(
        f"this process was forked after its parent had used this {what} or its shared Client; create a new "
        f"{what} after the fork"
    )


async def _call_now(work: Callable[[], T]) -> T:
    return work()
