"""The interface to the network: unary calls and bidirectional streams of protobuf messages.

It has gRPC's semantics (deadlines, cancellation, half-close, backpressure, status) without depending on gRPC.
A stream may be refused, broken or stalled at any moment, which appears as silence or as `RpcError`. Nothing
here retries.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, Generic, Protocol, TypeVar

from google.protobuf.message import Message

if TYPE_CHECKING:
    from asyncio import Future

    from streamkeep_common.seams.tls.accepting import ServerTls

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)
Q_co = TypeVar("Q_co", bound=Message, covariant=True)
R_co = TypeVar("R_co", bound=Message, covariant=True)
Q_contra = TypeVar("Q_contra", bound=Message, contravariant=True)
R_contra = TypeVar("R_contra", bound=Message, contravariant=True)

MESSAGE_BYTES: Final = 64
"""The bytes added to each message's size for flow control, so that empty messages count too."""

KEEPALIVE_MS: Final = 10_000
"""How long a gRPC connection may be idle before a keepalive ping is sent."""
KEEPALIVE_TIMEOUT_MS: Final = 5_000
CONNECT_TIMEOUT_MS: Final = 5_000
OUTAGE_AFTER_MS: Final = 10_000
"""Failures that last this long are no failover, so attempts to connect slow down."""

Pieces = tuple[bytes, ...]
"""A serialized message kept in pieces, so that its large fields need not be copied."""


class Status(Enum):
    """Why a call failed, with gRPC's names and numbers."""

    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    UNAUTHENTICATED = 16


class RpcError(Exception):
    """An RPC or stream failed as a whole.

    An error that concerns one item of a request, such as a partition, is reported in the response instead.
    """

    def __init__(self, status: Status, detail: str) -> None:
        super().__init__(f"{status.name}: {detail}")
        self.status = status
        self.detail = detail


@dataclass(frozen=True, slots=True)
class Headers:
    """The metadata that a client sends ahead of a call's messages. The in-process network omits it."""

    authorization: str = field(default="", repr=False)
    client_id: str = ""
    renewal_id: str = field(default="", repr=False)
    """A random secret that identifies the client's channel. When any call on that channel carries renewed
    credentials, the server uses this id to apply them to the channel's open streams too.
    """
    forwarded_for: str = ""
    """The identity of the client whose request a broker is forwarding; see `security.server_calls`."""
    forwarded_groups: str = ""
    """That client's groups."""


NO_HEADERS: Final = Headers()
ANONYMOUS: Final = "User:ANONYMOUS"
"""The principal of a caller without credentials."""


@dataclass(frozen=True, slots=True)
class UnaryMethod(Generic[Q, R]):
    """An RPC with one request and one response. `path` is "/package.Service/Method"."""

    path: str
    request_type: type[Q]
    response_type: type[R]
    headers: Headers = field(default=NO_HEADERS, compare=False)


@dataclass(frozen=True, slots=True)
class StreamMethod(Generic[Q, R]):
    """An RPC that streams messages both ways.

    For server streaming, the client half-closes after one message.
    """

    path: str
    request_type: type[Q]
    response_type: type[R]
    headers: Headers = field(default=NO_HEADERS, compare=False)


class Connection(Protocol):
    """The server's handle on a client's connection to a listener that has TLS configured."""

    @property
    def is_tls(self) -> bool:
        """Whether the client uses TLS. It is False if the client connected in plaintext."""
        ...

    @property
    def certificate(self) -> bytes | None:
        """The client's verified certificate (DER), if it sent one."""
        ...

    @property
    def descriptors(self) -> int:
        """How many of the server's file descriptors the connection uses."""
        ...

    def when_closed(self, callback: Callable[[], None]) -> None:
        """Call `callback` once the connection has closed, which may be now."""
        ...

    def admit(self) -> None:
        """Mark the connection as authenticated, which lifts the limits on its lifetime and on bytes read."""
        ...

    def close(self) -> None:
        """Close the connection after a short delay, so that a final response can be sent."""
        ...


@dataclass(frozen=True, slots=True)
class CallInfo:
    """What a server knows about the caller of an RPC.

    Authentication sets `principal` and the fields after it.
    """

    peer: str
    headers: Headers = NO_HEADERS
    connection: Connection | None = None
    principal: str = ANONYMOUS
    mechanism: str = "anonymous"
    is_broker: bool = False
    is_coordinator: bool = False
    groups: frozenset[str] = frozenset()
    """The principals of the groups in the caller's token. A stream ends if a renewal changes them."""
    expires_ms: float = math.inf
    """When the credentials with which the call began expire."""

    @property
    def client_id(self) -> str:
        """The id that the client reports. It is not verified."""
        return self.headers.client_id

    @property
    def host(self) -> str:
        """The caller's IP address, in the same format for gRPC and direct TCP connections."""
        host = (self.peer.rpartition(":")[0] or self.peer).removeprefix("ipv4:").removeprefix("ipv6:")
        return host.removeprefix("%5B").removesuffix("%5D").strip("[]").removeprefix("::ffff:")


class ClientStream(Protocol[Q_contra, R_co]):
    """The client side of a stream. One task may send while another receives.

    Cancelling a `receive`, for example by a timeout, is harmless: the next `receive` gets the message.
    Cancelling a `send` ends the stream, because it is unknown whether the message was sent. End a stream by
    reading to its end or with `cancel`; a stream that is merely dropped stays open.
    """

    @property
    def received_bytes(self) -> int:
        """The bytes received so far, including a partial message. Always 0 if the transport cannot tell."""
        ...

    async def send(self, message: Q_contra | bytes | Pieces) -> None:
        """Send a message, which may already be serialized. Waits while the peer applies backpressure.

        Raises RpcError if the stream has ended; `receive` still returns the earlier messages and the final
        status. An oversized message raises RESOURCE_EXHAUSTED and leaves the stream open. Raises RuntimeError
        after `half_close`.
        """
        ...

    async def receive(self) -> R_co | None:
        """Return the next message, or None if the server ended the stream normally.

        Raises RpcError if the stream failed.
        """
        ...

    async def half_close(self) -> None:
        """Signal that no more messages will be sent."""
        ...

    def cancel(self) -> None:
        """End the stream now, in both directions; pending calls raise RpcError(CANCELLED)."""
        ...


class Channel(Protocol):
    """A connection to one address. It connects on first use and reconnects after a failure."""

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        """Make a unary call. Raises RpcError, with DEADLINE_EXCEEDED after `timeout_s`."""
        ...

    def open(self, method: StreamMethod[Q, R]) -> ClientStream[Q, R]:
        """Start a stream. It fails on first use if the peer cannot be reached."""
        ...

    async def close(self) -> None:
        """Cancel all calls and streams in flight, and stop dialing."""
        ...


class ServerStream(Protocol[Q_co, R_contra]):
    """The server side of a stream. One task may send while another receives.

    As with ClientStream, cancelling a `receive` is harmless, and cancelling a `send` ends sending.
    """

    @property
    def info(self) -> CallInfo: ...

    async def receive(self) -> Q_co | None:
        """Return the next message, or None once the client has finished sending."""
        ...

    async def send(self, message: R_contra | bytes | Pieces) -> None:
        """Send a message, which may already be serialized. Waits while the client applies backpressure.

        Raises RpcError if the stream has ended or the message is too large.
        """
        ...


UnaryHandler = Callable[[Any, CallInfo], Awaitable[Message]]
StreamHandler = Callable[[ServerStream[Any, Any]], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Service:
    """The handlers of one protobuf service, by method.

    A handler is cancelled when its caller disconnects. It may raise RpcError to end with that status; any
    other exception is logged and becomes INTERNAL. A stream ends when its handler returns.

    gRPC health checks for the service report the result of `is_serving`, or SERVING if that function is not
    given. Transports without health checks ignore `is_serving`.
    """

    name: str
    unary: Mapping[UnaryMethod[Any, Any], UnaryHandler]
    streams: Mapping[StreamMethod[Any, Any], StreamHandler]
    is_serving: Callable[[], bool] | None = None


class ByteStream(Protocol):
    """The server side of a raw byte connection, used for other protocols such as Kafka's."""

    @property
    def info(self) -> CallInfo: ...

    @property
    def closed(self) -> Future[None]:
        """A future that completes when the connection has closed. Do not cancel it."""
        ...

    @property
    def unsent_bytes(self) -> int:
        """How much of the written data is still in this process's memory."""
        ...

    @property
    def unread_bytes(self) -> int:
        """How much has arrived that has not been read."""
        ...

    async def wait_for(self, size: int) -> None:
        """Wait as `read` does, but leave the bytes unread."""
        ...

    async def read(self, size: int) -> bytes:
        """Read exactly `size` bytes, or raise EOFError if the client disconnected before sending that many.

        Memory is allocated only as data arrives, and a cancelled read loses no data.
        """
        ...

    def read_now(self, size: int) -> bytes | None:
        """Like `read`, but return None if that many bytes have not arrived yet."""
        ...

    def write(self, data: bytes | memoryview) -> None:
        """Queue data for sending. It is discarded if the connection has closed."""
        ...

    def write_pieces(self, pieces: Sequence[bytes | memoryview]) -> None:
        """Like `write` with the pieces joined. They may be kept until they are sent, and must not change."""
        ...

    async def drain(self) -> None:
        """Wait for room to write more. A client that reads nothing for too long is disconnected."""
        ...

    def abort(self) -> None:
        """Close the connection now, and discard unsent data."""
        ...


ByteHandler = Callable[[ByteStream], Coroutine[Any, Any, None]]
"""Serves one connection, which is closed when the handler returns. An exception is logged."""


class Listener(Protocol):
    """A server that accepts calls."""

    @property
    def address(self) -> str:
        """The bound host:port, with the actual port if 0 was requested."""
        ...

    async def stop(self, grace_s: float) -> None:
        """Refuse new calls, let handlers finish for `grace_s`, then cancel them."""
        ...


class Network(Protocol):
    """Creates client channels and server listeners."""

    def dial(self, address: str) -> Channel:
        """Create a channel to host:port without any I/O. Two channels never share a connection."""
        ...

    async def serve(
        self, address: str, services: Sequence[Service], tls: ServerTls | None = None
    ) -> Listener:
        """Listen on host:port (port 0 picks a free one). Raises OSError if the address cannot be bound."""
        ...

    async def serve_bytes(self, address: str, handler: ByteHandler, tls: ServerTls | None = None) -> Listener:
        """Like `serve`, but pass each connection to `handler` as a plain byte stream."""
        ...
