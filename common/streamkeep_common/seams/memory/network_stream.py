"""The two ends of an in-process stream, each in its own event loop.

The ends communicate only by scheduling callbacks in each other's event loop, so each end's state is used by a
single thread. If an end's loop is closed, the other end treats it as disconnected.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable
from typing import Any, Final, Generic, TypeVar

from google.protobuf.message import Message

from streamkeep_common.seams.messages import parse, serialize
from streamkeep_common.seams.network import CallInfo, Pieces, RpcError, Status, StreamMethod, UnaryMethod

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)

WINDOW_BYTES: Final = 1024 * 1024
"""The unread bytes allowed in one direction before the sender waits. The last message may exceed it."""
_CREDIT_BYTES: Final = WINDOW_BYTES // 4
"""How many bytes a receiver reads before it tells the sender that there is room for more.

It does not do so after every message, because waking the sender is costly.
"""


class _End(ABC):
    """The base of both ends of an in-process stream. It queues incoming messages and applies backpressure."""

    peer: Any

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._inbox: deque[bytes] = deque()
        self._ended = False
        self._error: RpcError | None = None
        self._unread_bytes = 0
        self._credit_bytes = 0
        self._change: asyncio.Future[None] | None = None
        self._room: asyncio.Future[None] | None = None

    def post(self, action: Callable[..., None], *arguments: Any) -> bool:
        """Run a callback in this end's event loop. Return False if that loop is closed."""
        if _is_running_here(self._loop):
            action(*arguments)
            return True
        try:
            self._loop.call_soon_threadsafe(action, *arguments)
        except RuntimeError:
            return False
        return True

    def arrive(self, data: bytes) -> None:
        if not self._ended:
            self._inbox.append(data)
            _wake(self._change)

    def acknowledge(self, size: int) -> None:
        self._unread_bytes -= size
        _wake(self._room)

    async def receive_bytes(self) -> bytes | None:
        while not self._inbox:
            if self._ended:
                if self._error is None:
                    return None
                raise RpcError(self._error.status, self._error.detail)
            self._change = self._loop.create_future()
            await self._change
        data = self._inbox.popleft()
        self._credit_bytes += len(data)
        if self._credit_bytes >= _CREDIT_BYTES:
            self.peer.post(self.peer.acknowledge, self._credit_bytes)
            self._credit_bytes = 0
        return data

    def _close_inbox(self, error: RpcError | None) -> None:
        self._ended = True
        self._error = error
        _wake(self._change)
        _wake(self._room)

    async def _wait_for_room(self) -> None:
        while self._unread_bytes >= WINDOW_BYTES and self._may_send():
            self._room = self._loop.create_future()
            await self._room

    def _deliver(self, data: bytes) -> bool:
        """Pass a message to the other end of the stream.

        Return False if that end has disappeared without notice.
        """
        self._unread_bytes += len(data)
        return bool(self.peer.post(self.peer.arrive, data))

    @abstractmethod
    def _may_send(self) -> bool: ...


class MemoryClientStream(_End, Generic[Q, R]):
    """An in-process `seams.ClientStream`. It belongs to the event loop that opens it."""

    received_bytes = 0

    def __init__(
        self,
        method: UnaryMethod[Q, R] | StreamMethod[Q, R],
        *,
        on_end: Callable[[MemoryClientStream[Q, R], None], None],
    ) -> None:
        super().__init__(asyncio.get_running_loop())
        self.path = method.path
        self._response_type = method.response_type
        self._on_end = on_end
        self._half_closed = False

    async def send(self, message: Q | bytes | Pieces) -> None:
        if self._half_closed:
            raise RuntimeError("send after half_close")
        data = serialize(message)
        try:
            await self._wait_for_room()
        except asyncio.CancelledError:
            self.cancel()
            raise
        if not self._ended and not self._deliver(data):
            self.end(RpcError(Status.UNAVAILABLE, "the server has disconnected"))
        if self._ended:
            raise self._end_error()

    async def receive(self) -> R | None:
        data = await self.receive_bytes()
        return None if data is None else parse(self._response_type, data, Status.INTERNAL)

    async def half_close(self) -> None:
        self._half_closed = True
        if not self._ended:
            self.peer.post(self.peer.half_closed)

    def cancel(self) -> None:
        if _is_running_here(self._loop):
            self._cancel()
        else:
            self.post(self._cancel)

    def _cancel(self) -> None:
        if self._ended:
            return
        self._inbox.clear()
        self.end(RpcError(Status.CANCELLED, "the stream was cancelled"))
        self.peer.post(self.peer.abandon)

    def end(self, error: RpcError | None) -> None:
        """Record that the server ended the stream or disconnected. Earlier messages can still be received."""
        if not self._ended:
            self._close_inbox(error)
            self._on_end(self, None)

    def _may_send(self) -> bool:
        return not self._ended

    def _end_error(self) -> RpcError:
        if self._error is None:
            return RpcError(Status.UNAVAILABLE, "the server has ended the stream")
        return RpcError(self._error.status, self._error.detail)


class MemoryServerStream(_End, Generic[Q, R]):
    """An in-process `seams.ServerStream`. It belongs to the listener's event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, request_type: type[Q] | None) -> None:
        super().__init__(loop)
        self.info = CallInfo("in-process")
        self.request_type = request_type
        self.handler: asyncio.Task[None] | None = None
        self._finished = False
        self._broken = False

    async def receive(self) -> Q | None:
        data = await self.receive_bytes()
        assert self.request_type is not None, "the method has no handler"
        return None if data is None else parse(self.request_type, data, Status.INVALID_ARGUMENT)

    async def send(self, message: R | bytes | Pieces) -> None:
        data = serialize(message)
        if self._broken:
            raise RpcError(Status.CANCELLED, "an earlier send was cancelled")
        try:
            await self._wait_for_room()
        except asyncio.CancelledError:
            self._broken = True
            raise
        if not self._finished and not self._deliver(data):
            self.abandon()
        if self._finished:
            raise RpcError(Status.CANCELLED, "the client has disconnected")

    def half_closed(self) -> None:
        if not self._ended:
            self._close_inbox(None)

    def finish(self, error: RpcError | None) -> None:
        """End the stream after its handler has finished, and send the client the outcome."""
        if not self._finished:
            self._mark_finished()
            self.peer.post(self.peer.end, error)

    def abandon(self) -> None:
        """End the stream and cancel its handler, because the client has disconnected."""
        if self._finished:
            return
        self._mark_finished()
        self._close_inbox(RpcError(Status.CANCELLED, "the client has disconnected"))
        if self.handler is not None:
            self.handler.cancel()

    def _mark_finished(self) -> None:
        self._finished = True
        self._ended = True
        self._inbox.clear()

    def _may_send(self) -> bool:
        return not self._finished


def _is_running_here(loop: asyncio.AbstractEventLoop) -> bool:
    try:
        return asyncio.get_running_loop() is loop
    except RuntimeError:
        return False


def _wake(future: asyncio.Future[None] | None) -> None:
    if future is not None and not future.done():
        future.set_result(None)
