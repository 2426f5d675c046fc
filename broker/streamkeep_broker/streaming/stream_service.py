"""Tracks a service's open streams, and ends them when the broker stops or a client stops reading."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, Generic, Protocol, TypeVar

from google.protobuf.message import Message

from streamkeep_broker.streaming.limits import UNREAD_ANSWERS_S
from streamkeep_common.seams import Pieces, RpcError, ServerStream, Status
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_common.tasks import run_halves
from streamkeep_proto.v1.broker_pb2 import Closing

R = TypeVar("R", bound=Message)


class ResponseSender(Generic[R]):
    """Sends the responses of one stream, and ends the stream if the client stops reading them.

    A stuck client would otherwise hold the broker's memory indefinitely.
    """

    def __init__(self, stream: ServerStream[Any, R]) -> None:
        self._stream = stream
        self._timeout = RunningTimeout(UNREAD_ANSWERS_S)

    async def run(self, reading: Coroutine[Any, Any, None], writing: Coroutine[Any, Any, None]) -> None:
        """Run the coroutine that reads the stream's requests concurrently with the one that writes responses.

        Raises RpcError if a call of `send` has to wait for the client for `UNREAD_ANSWERS_S`.
        """
        try:
            async with self._timeout:
                self._timeout.pause()
                await run_halves(reading, writing)
        except TimeoutError:
            reason = f"the client has read no responses for {UNREAD_ANSWERS_S:g} s"
            raise RpcError(Status.DEADLINE_EXCEEDED, reason) from None

    async def send(self, message: R | bytes | Pieces) -> None:
        """Send a response. Only the writing coroutine that was passed to `run` may call this."""
        self._timeout.restart(UNREAD_ANSWERS_S)
        await self._stream.send(message)
        self._timeout.pause()

    def keep_waiting(self) -> None:
        """Give the client its full time again for the call of `send` that is in progress."""
        self._timeout.restart(UNREAD_ANSWERS_S)


class OpenStream(Protocol):
    """One client's open produce, fetch or replication stream, as `StreamService` sees it."""

    async def run(self) -> None:
        """Serve the stream until it ends."""
        ...

    def wake(self) -> None:
        """Make the stream check again whether it must end, after an ACL change or at broker shutdown."""
        ...


class StreamService:
    """Serves the open streams of one streaming RPC, such as produce or fetch.

    `on_count` is called with the number of open streams whenever it changes.
    """

    def __init__(self, on_count: Callable[[int], None]) -> None:
        self.closing: Closing | None = None
        """The notice that streams send before they end, set once the broker is stopping."""
        self._on_count = on_count
        self._streams: dict[OpenStream, None] = {}

    async def serve(self, stream: OpenStream) -> None:
        """Serve a stream until the client half-closes or disconnects, or the broker stops."""
        self._streams[stream] = None
        self._on_count(len(self._streams))
        try:
            await stream.run()
        finally:
            del self._streams[stream]
            self._on_count(len(self._streams))

    def close(self, closing: Closing) -> None:
        """Make every stream stop reading, answer its pending requests, send `closing` and end."""
        self.closing = closing
        self.wake_all()

    def wake_all(self) -> None:
        for stream in self._streams:
            stream.wake()
