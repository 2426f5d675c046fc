"""The client side of the TCP transport, which makes a new connection for each stream."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final, Generic, NamedTuple, TypeVar

from google.protobuf.message import Message

from streamkeep_common.seams.headers import to_pairs
from streamkeep_common.seams.messages import parse, serialize_in_pieces
from streamkeep_common.seams.network import Pieces, RpcError, Status, StreamMethod, UnaryMethod
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_common.seams.tcp.addresses import connect, hang_up
from streamkeep_common.seams.tcp.frames import MESSAGE, FrameError, Kind
from streamkeep_common.seams.tcp.resolver import RESOLVER, host_of
from streamkeep_common.seams.tcp.stream import Payload, StreamEnd
from streamkeep_common.seams.tls.contexts import TlsContexts
from streamkeep_common.tasks import start_task

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)


class Endpoint(NamedTuple):
    """Where and how to open a direct TCP connection to a server.

    `address` is its host:port. If `listener_id` is set, the server there must send that id in its greeting.
    """

    address: str
    listener_id: bytes = b""
    tls: TlsContexts | None = None


CONNECT_TIMEOUT_S: Final = 1.0
"""The timeout of each step in connecting: each address tried, and the server's greeting."""

_STATUSES: Final = {status.value: status for status in Status}


class TcpClientStream(StreamEnd[R], Generic[Q, R]):
    """A `seams.ClientStream` on its own TCP connection."""

    def __init__(
        self,
        endpoint: Endpoint,
        method: UnaryMethod[Q, R] | StreamMethod[Q, R],
        *,
        on_end: Callable[[TcpClientStream[Q, R]], Any],
    ) -> None:
        super().__init__()
        self._endpoint = endpoint
        self._greeting = asyncio.Event()
        headers = to_pairs(method.headers)
        self._opening = "\n".join((method.path, *map(": ".join, headers))).encode()
        self._response_type = method.response_type
        self._on_end = on_end
        self._half_closed = False
        self._connecting = start_task(self._connect())

    async def send(self, message: Q | bytes | Pieces) -> None:
        if self._half_closed:
            raise RuntimeError("send after half_close")
        pieces = serialize_in_pieces(message)
        try:
            if not self._connecting.done():
                await self._connected()
            if self._may_send():
                self._write(MESSAGE, pieces)
                if self._is_full:
                    await self._wait_for_room()
        except asyncio.CancelledError:
            self.cancel()
            raise
        if not self._may_send():
            raise self._end_error()

    def _parse(self, payload: Payload) -> R:
        return parse(self._response_type, payload, Status.INTERNAL)

    async def half_close(self) -> None:
        self._half_closed = True
        await self._connected()
        self._write(Kind.HALF_CLOSE)

    def cancel(self) -> None:
        if self._may_send():
            self._inbox.clear()
            self._end(RpcError(Status.CANCELLED, "the stream was cancelled"))

    @property
    def is_accepted(self) -> bool:
        """Whether a TCP connection was established, even if the peer was not a Streamkeep server."""
        return self._transport is not None

    async def is_reached(self) -> bool:
        """Wait for the connection attempt, and return whether it reached the expected Streamkeep server."""
        await self._connected()
        return self._greeting.is_set()

    async def _connect(self) -> None:
        address, listener_id, tls = self._endpoint
        try:
            # TLS or the greeting shows whether a last known address still belongs to this server.
            found = await RESOLVER.resolve(host_of(address), or_last_known=bool(tls or listener_id))
            await connect(address, found.ips, self._protocol, CONNECT_TIMEOUT_S)
            self._write(Kind.OPEN, (self._opening,))
            async with RunningTimeout(CONNECT_TIMEOUT_S):
                await self._greeting.wait()
        except Exception as error:  # any error must reach the callers that wait for this stream
            self._lose(f"no connection to {address}: {str(error) or type(error).__name__}")

    def _protocol(self) -> asyncio.BufferedProtocol:
        tls = self._endpoint.tls
        return self if tls is None else tls.current().connect(self, self._endpoint.address)

    async def _connected(self) -> None:
        """Wait until the connection is made or has failed.

        Cancelling this wait does not cancel the attempt.
        """
        if not self._connecting.done():
            await asyncio.wait((self._connecting,))

    def _take(self, kind: Kind, payload: Payload) -> None:
        if not self._is_open:
            self._greeted(kind, payload)
        elif kind is Kind.END and payload:
            self._end(_error_of(payload))
        else:
            raise FrameError(f"the server sent an unexpected frame of kind {kind} and {len(payload)} bytes")

    def _greeted(self, kind: Kind, listener_id: Payload) -> None:
        if kind is not Kind.GREETING:
            raise FrameError("the peer is not a Streamkeep server")
        if self._endpoint.listener_id and self._endpoint.listener_id != listener_id:
            raise FrameError(
                f"the server at {self._endpoint.address} is not the broker that advertised this address: "
                "check the broker's record port and any port forwarding"
            )
        self._is_open = True
        self._greeting.set()

    def _lose(self, reason: str) -> None:
        self._end(RpcError(Status.UNAVAILABLE, reason))

    def _end(self, error: RpcError | None) -> None:
        if not self._may_send():
            return
        self._close_inbox(error)
        self._connecting.cancel()
        if self._transport is not None:
            hang_up(self._transport.get_extra_info("socket"))
            self._transport.abort()  # the server has finished, or must receive nothing more
        self._on_end(self)

    def _may_send(self) -> bool:
        return not self._inbox_closed

    def _end_error(self) -> RpcError:
        if self._error is None:
            return RpcError(Status.UNAVAILABLE, "the server has ended the stream")
        return RpcError(self._error.status, self._error.detail)


def _error_of(end: bytes | bytearray) -> RpcError | None:
    if not end[0]:
        return None
    return RpcError(_STATUSES.get(end[0], Status.UNKNOWN), end[1:].decode(errors="replace"))
