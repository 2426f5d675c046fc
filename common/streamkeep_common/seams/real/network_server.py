"""The server side of the gRPC network, which serves each `seams.Service` through generic gRPC handlers.

Every stream method is registered as stream-to-stream: on the wire a server-streaming call is one whose
client half-closes after its first message.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import socket
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, Generic, NoReturn, TypeVar

import grpc
import grpc.aio
from google.protobuf.message import Message

from streamkeep_common.seams.headers import from_pairs
from streamkeep_common.seams.messages import parse, serialize
from streamkeep_common.seams.network import (
    CallInfo,
    Headers,
    Listener,
    Pieces,
    RpcError,
    Service,
    Status,
    StreamHandler,
    StreamMethod,
    UnaryHandler,
    UnaryMethod,
)
from streamkeep_common.seams.real.network_read import End, Reader
from streamkeep_common.seams.real.network_wire import SERVER_OPTIONS, TLS_SERVER_OPTIONS, code_of
from streamkeep_common.seams.real.network_write import Writing
from streamkeep_common.seams.real.tls_relay import TlsRelay
from streamkeep_common.seams.tls.accepting import ServerTls
from streamkeep_common.tasks import start_task

if TYPE_CHECKING:
    from streamkeep_common.seams.real.standard_services import Health

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)
Context = grpc.aio.ServicerContext[Any, Any]

CANCELLATION_S: Final = 0.5
"""How long a stopping server waits for cancelled RPC handlers to exit before it ends their calls."""
MAX_DETAIL_CHARACTERS: Final = 1_000
"""The maximum length of an error's text. gRPC replaces the status of a call whose trailers are too large."""
NEVER_S: Final = 3_600.0
STANDARD_SERVICES_GRACE_S: Final = 0.1
"""How long a stopping server waits for calls to gRPC's health and reflection services."""
HALF_CLOSE_SETTLES_S: Final = 0.02
"""How long to wait before reporting that a client has half-closed its stream.

In grpc.aio, a client that died looks the same at first, and its handler is cancelled only some milliseconds
later. Waiting tells the two apart.
"""

_logger = logging.getLogger(__name__)


async def listen(address: str, services: Sequence[Service], tls: ServerTls | None) -> Listener:
    """Serve gRPC on host:port (port 0 picks a free one). Raises OSError if the address cannot be bound."""
    from streamkeep_common.seams.real.standard_services import Reflection, add_health

    host, _, port_text = address.rpartition(":")
    if not host or not port_text.isdecimal():
        raise OSError(errno.EINVAL, f"cannot listen on {address}: it is not host:port")
    relay = None if tls is None else TlsRelay(tls)
    server = grpc.aio.server(options=SERVER_OPTIONS if relay is None else TLS_SERVER_OPTIONS)
    calls = _RunningCalls(CallInfo if relay is None else relay.caller)
    # List each service once for reflection. Those with `is_serving` exist only for health checks.
    names = list(dict.fromkeys(each.name for each in services if each.is_serving is None))
    server.add_generic_rpc_handlers(
        (*(_handlers_of(service, calls) for service in services), Reflection(names))
    )
    health = await add_health(server, services)
    try:
        port = server.add_insecure_port(address if relay is None else relay.inner_address)
    except RuntimeError:
        await server.stop(None)
        raise _bind_error(host, int(port_text)) from None
    await server.start()
    listener = GrpcListener(f"{host}:{port}", server, calls, health)
    return listener if relay is None else await relay.start(address, listener)


class GrpcListener:
    """A running server; see `seams.Listener`."""

    def __init__(self, address: str, server: grpc.aio.Server, calls: _RunningCalls, health: Health) -> None:
        self.address = address
        self._server = server
        self._calls = calls
        self._health = health

    async def stop(self, grace_s: float) -> None:
        await self._health.enter_graceful_shutdown()
        # The grace period is enforced here. gRPC's own must not expire during it: if it does while another
        # `stop` completes, the C core crashes.
        refusing = start_task(self._server.stop(grace_s + NEVER_S))
        # A health watch never ends by itself, but its latest status must still be delivered.
        await asyncio.gather(self._calls.end(grace_s), asyncio.sleep(min(grace_s, STANDARD_SERVICES_GRACE_S)))
        await self._server.stop(None)
        await refusing


class _RunningCalls:
    """Tracks the tasks of running RPC handlers, so that a shutdown can end them with a retriable status."""

    def __init__(self, caller: Callable[[str, Headers], CallInfo]) -> None:
        self._caller = caller
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._stopping = False

    def info(self, context: Context) -> CallInfo:
        """Return the peer and headers of a call.

        A TLS listener decrypts connections and forwards them to gRPC over a local socket. This raises
        RpcError if the caller bypassed TLS by connecting to that socket directly.
        """
        return self._caller(context.peer(), from_pairs(context.invocation_metadata() or ()))

    async def run(self, handler: Awaitable[Any], context: Context) -> Any:
        """Return the handler's result, or convert its failure to the call's status."""
        task = asyncio.current_task()
        assert task is not None
        self._tasks[task] = None
        try:
            return await handler
        except RpcError as error:
            await _abort(context, error.status, error.detail)
        except asyncio.CancelledError:
            if not self._stopping:
                raise  # the caller has disconnected
            task.uncancel()
            await _abort(context, Status.UNAVAILABLE, "the server is stopping")
        except Exception:
            _logger.exception("a request handler failed")
            await _abort(context, Status.INTERNAL, "internal error; see the server's log")
        finally:
            del self._tasks[task]

    async def end(self, grace_s: float) -> None:
        if self._tasks:
            await asyncio.wait(tuple(self._tasks), timeout=grace_s)
        self._stopping = True
        for task in tuple(self._tasks):
            task.cancel()
        if self._tasks:
            await asyncio.wait(tuple(self._tasks), timeout=CANCELLATION_S)


class GrpcServerStream(Generic[Q, R]):
    """The server's end of a gRPC stream. It is safe to cancel a `receive`.

    After a `send` is cancelled, all later sends on the stream fail.
    """

    def __init__(self, context: Context, method: StreamMethod[Q, R], info: CallInfo) -> None:
        self.info = info
        self._context = context
        self._request_type = method.request_type
        self._reader = Reader(self._read)
        self._writing: Writing | None = None
        self._broken = False

    async def receive(self) -> Q | None:
        outcome = await self._reader.next()
        if isinstance(outcome, RpcError):
            raise outcome
        return None if outcome is None else parse(self._request_type, outcome, Status.INVALID_ARGUMENT)

    async def send(self, message: R | bytes | Pieces) -> None:
        data = serialize(message)
        if self._broken:
            raise RpcError(Status.CANCELLED, "an earlier send was cancelled")
        self._writing = Writing(self._context.write(data))
        try:
            await self._writing.wait()
        except asyncio.CancelledError:
            self._broken = True
            raise
        except grpc.aio.BaseError:
            raise _client_gone() from None

    async def settle(self) -> None:
        """Wait until the last message has been sent, even if its `send` was cancelled.

        gRPC cannot send the stream's final status while a message is still being written. Without this wait,
        the client would never see the stream end. If the client never reads, the wait lasts until it
        disconnects.
        """
        if self._writing is not None:
            await self._writing.settle()

    def close(self) -> None:
        self._reader.close()

    async def _read(self) -> bytes | End:
        try:
            data = await self._context.read()
        except grpc.aio.BaseError:
            return _client_gone()
        if isinstance(data, bytes):
            return data
        await asyncio.sleep(HALF_CLOSE_SETTLES_S)
        return None


def _handlers_of(service: Service, calls: _RunningCalls) -> grpc.GenericRpcHandler:
    handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}
    for method, unary in service.unary.items():
        handlers[_name(method)] = grpc.unary_unary_rpc_method_handler(_unary(method, unary, calls))
    for stream_method, stream in service.streams.items():
        handlers[_name(stream_method)] = grpc.stream_stream_rpc_method_handler(
            _stream(stream_method, stream, calls)
        )
    return grpc.method_handlers_generic_handler(service.name, handlers)


def _name(method: UnaryMethod[Any, Any] | StreamMethod[Any, Any]) -> str:
    return method.path.rpartition("/")[2]


def _unary(
    method: UnaryMethod[Any, Any], handler: UnaryHandler, calls: _RunningCalls
) -> Callable[[bytes, Context], Awaitable[bytes]]:
    async def answer(data: bytes, context: Context) -> bytes:
        request = parse(method.request_type, data, Status.INVALID_ARGUMENT)
        return serialize(await handler(request, calls.info(context)))

    async def serve(data: bytes, context: Context) -> bytes:
        response: bytes = await calls.run(answer(data, context), context)
        return response

    return serve


def _stream(
    method: StreamMethod[Any, Any], handler: StreamHandler, calls: _RunningCalls
) -> Callable[[Any, Context], Awaitable[None]]:
    async def talk(stream: GrpcServerStream[Any, Any]) -> None:
        try:
            await handler(stream)
        finally:
            await stream.settle()

    async def serve(_requests: Any, context: Context) -> None:
        try:
            stream: GrpcServerStream[Any, Any] = GrpcServerStream(context, method, calls.info(context))
        except RpcError as error:
            await _abort(context, error.status, error.detail)
        try:
            await calls.run(talk(stream), context)
        finally:
            stream.close()

    return serve


async def _abort(context: Context, status: Status, detail: str) -> NoReturn:
    await context.abort(code_of(status), detail[:MAX_DETAIL_CHARACTERS])


def _client_gone() -> RpcError:
    return RpcError(Status.CANCELLED, "the client has disconnected")


def _bind_error(host: str, port: int) -> OSError:
    """Return an OSError that says why the address cannot be bound.

    gRPC reports no reason, so this tries to bind the address itself.
    """
    number = errno.EADDRINUSE
    reason = os.strerror(number)
    try:
        family, kind, _, _, name = socket.getaddrinfo(host.strip("[]"), port, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, kind) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(name)
            probe.listen()
    except OSError as error:
        number, reason = error.errno or number, error.strerror or reason
    except OverflowError:
        number, reason = errno.EINVAL, "the port is invalid"
    return OSError(number, f"cannot listen on {host}:{port}: {reason}")
