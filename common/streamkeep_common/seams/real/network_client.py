"""The client side of the gRPC transport: channels and streams.

A channel of grpcio keeps its connection, or goes on dialing, for as long as any of its call objects exists,
even after it was closed. So a closed link takes the calls from its streams, and no exception leaves this
module with a traceback that refers to a call.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Generic, TypeVar
from weakref import WeakSet

import grpc
import grpc.aio
from google.protobuf.message import Message

from streamkeep_common.seams.failures import NO_LOOKUP, NOT_CONNECTED
from streamkeep_common.seams.headers import to_pairs
from streamkeep_common.seams.messages import parse, serialize
from streamkeep_common.seams.network import Pieces, RpcError, Status, StreamMethod, UnaryMethod
from streamkeep_common.seams.real.clock import frozen_behind_s
from streamkeep_common.seams.real.network_read import End, Reader
from streamkeep_common.seams.real.network_wire import CLIENT_OPTIONS, status_of
from streamkeep_common.seams.redialing import CLOSED, OnFailure, RedialingChannel
from streamkeep_common.seams.tcp.resolver import host_of
from streamkeep_common.seams.tls.contexts import LoadedTls, TlsContexts

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)

_State = grpc.ChannelConnectivity
_UNRESOLVED = "errors resolving "
"""How grpcio begins the error of a lookup of its own."""


class GrpcChannel(RedialingChannel):
    """A `seams.Channel` on grpcio. It keeps the TLS files that were current when it was created."""

    def __init__(self, address: str, check_process: Callable[[], None], tls: TlsContexts | None) -> None:
        loaded = None if tls is None else tls.current()
        super().__init__(address, partial(_Link, address, loaded), is_tls=tls is not None)
        self._check_process = check_process

    def _check_open(self) -> None:
        self._check_process()
        super()._check_open()


class _Link:
    """A channel of grpcio that is used for one connection, because it would redial without a lookup."""

    def __init__(
        self, address: str, tls: LoadedTls | None, ips: Sequence[str], on_failure: OnFailure
    ) -> None:
        self._channel = _dial(address, ips, tls)
        self._on_failure = on_failure
        self._unary: dict[str, grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]] = {}
        self._unary_calls = 0
        self._streams: WeakSet[GrpcClientStream[Any, Any]] = WeakSet()
        self._has_dialed = self._has_failed = self._is_closed = False

    @property
    def takes_calls(self) -> bool:
        if self._has_failed or self._is_closed:
            return False
        state = self._channel.get_state()
        if state is _State.IDLE:  # before the first call has begun, and again once the connection is lost
            return not self._has_dialed and self.has_calls
        self._has_dialed = True
        return state is not _State.TRANSIENT_FAILURE

    @property
    def has_calls(self) -> bool:
        return self._unary_calls > 0 or any(each.is_open for each in self._streams)

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        if self._is_closed:
            raise RpcError(Status.CANCELLED, CLOSED)
        callable_ = self._unary.get(method.path)
        if callable_ is None:
            callable_ = self._unary[method.path] = self._channel.unary_unary(method.path)
        self._unary_calls += 1
        timeout_s += frozen_behind_s()  # grpcio adds it to `time.time()`, and compares with the real time.
        try:
            data = await callable_(serialize(request), timeout=timeout_s, metadata=to_pairs(method.headers))
            return parse(method.response_type, data, Status.INTERNAL)
        except grpc.aio.AioRpcError as error:
            failure = _rpc_error(error)
        except asyncio.CancelledError as error:
            if _is_for_task(error):
                raise
            failure = RpcError(Status.CANCELLED, CLOSED)
        finally:
            self._unary_calls -= 1
        await self._call_failed(failure)
        # Raising the variable would form a cycle, which keeps the request in memory.
        raise RpcError(failure.status, failure.detail)

    def open(self, method: StreamMethod[Q, R]) -> GrpcClientStream[Q, R]:
        metadata = to_pairs(method.headers)
        stream = GrpcClientStream(
            self._channel.stream_stream(method.path)(metadata=metadata), method, self._call_failed
        )
        self._streams.add(stream)
        return stream

    async def close(self) -> None:
        self._is_closed = True
        for stream in tuple(self._streams):
            await stream.release()
        await self._channel.close()

    async def _call_failed(self, error: RpcError) -> None:
        if (
            error.status is Status.UNAVAILABLE
            and error.detail.startswith((NOT_CONNECTED, NO_LOOKUP))
            and not self._has_failed
        ):
            self._has_failed = True
            self._on_failure(error)
        if self._has_failed and not self.has_calls:
            await self.close()


class GrpcClientStream(Generic[Q, R]):
    """A `seams.ClientStream` on gRPC.

    Cancelling a `receive` is harmless. Cancelling a `send` ends the stream, because it is unknown whether the
    message was sent.
    """

    received_bytes = 0

    def __init__(
        self,
        call: grpc.aio.StreamStreamCall[Any, Any],
        method: StreamMethod[Q, R],
        on_error: Callable[[RpcError], Awaitable[None]],
    ) -> None:
        self._call: grpc.aio.StreamStreamCall[Any, Any] | None = call
        self._end: End = None
        """How the stream ended, once its call has been released."""
        self._on_error = on_error
        self._response_type = method.response_type
        self._reader = Reader(self._read)
        self._connected = False
        self._half_closed = False

    @property
    def is_open(self) -> bool:
        return self._call is not None and not self._call.done()

    async def send(self, message: Q | bytes | Pieces) -> None:
        if self._half_closed:
            raise RuntimeError("send after half_close")
        data = serialize(message)
        try:
            if self._call is not None and not self._connected:
                await self._call.wait_for_connection()
                self._connected = True
            if self._call is not None:
                await _raw_write(self._call)(data)
                return
        except asyncio.CancelledError as error:
            if _is_for_task(error):
                self.cancel()
                raise
            raise _cancelled() from None
        except (grpc.aio.AioRpcError, grpc.aio.BaseError, asyncio.InvalidStateError) as error:
            error.__traceback__ = None
        end = await self._outcome() or RpcError(Status.UNAVAILABLE, "the server has ended the stream")
        await self._on_error(end)
        raise RpcError(end.status, end.detail)

    async def receive(self) -> R | None:
        outcome = await self._reader.next()
        if isinstance(outcome, RpcError):
            raise outcome
        return None if outcome is None else parse(self._response_type, outcome, Status.INTERNAL)

    async def half_close(self) -> None:
        self._half_closed = True
        try:
            if self._call is not None and not self._connected:
                await self._call.wait_for_connection()
            if self._call is not None:
                await self._call.done_writing()
        except asyncio.CancelledError as error:
            if _is_for_task(error):
                raise
        except (grpc.aio.AioRpcError, grpc.aio.BaseError) as error:
            error.__traceback__ = None  # the stream has ended; `receive` reports why

    def cancel(self) -> None:
        if self._call is not None and not self._call.done():
            _cancel(self._call)

    async def release(self) -> None:
        """End the stream, and keep only its outcome."""
        self.cancel()
        self._end, self._call = await self._outcome(), None

    async def _read(self) -> bytes | End:
        if self._call is None:
            return self._end
        try:
            data = await self._call.read()
        except grpc.aio.AioRpcError as error:
            await self._on_error(failure := _rpc_error(error))
            return failure
        except asyncio.CancelledError as error:
            if _is_for_task(error):
                raise
            return _cancelled()
        return data if isinstance(data, bytes) else None

    async def _outcome(self) -> End:
        """Return the error that ended the stream, if one is known.

        gRPC reveals a stream's final status only after the last message has been read.
        """
        if self._call is None:
            return self._end
        code = await self._call.code() if self._call.done() else grpc.StatusCode.OK
        return None if code is grpc.StatusCode.OK else _error_of(code, await self._call.details())


def _dial(address: str, ips: Sequence[str], tls: LoadedTls | None) -> grpc.aio.Channel:
    target = _target(ips, address.rpartition(":")[2]) if ips else address
    server_name = tls.server_name if tls else None
    options = [*CLIENT_OPTIONS, *([("grpc.default_authority", server_name or address)] if ips else [])]
    if tls is None:
        return grpc.aio.insecure_channel(target, options=options)
    if server_name or ips:
        options.append(("grpc.ssl_target_name_override", server_name or host_of(address)))
    credentials = grpc.ssl_channel_credentials(tls.authorities, tls.key, tls.certificate)
    return grpc.aio.secure_channel(target, credentials, options=options)


def _target(ips: Sequence[str], port: str) -> str:
    """Return gRPC's notation for a list of addresses, which must all be of one family."""
    if not any(":" in each for each in ips):
        return "ipv4:" + ",".join(f"{each}:{port}" for each in ips)
    return "ipv6:" + ",".join(f"[{each if ':' in each else '::ffff:' + each}]:{port}" for each in ips)


def _raw_write(call: grpc.aio.StreamStreamCall[Any, Any]) -> Callable[[bytes], Awaitable[None]]:
    """Return the gRPC call's internal write method, if this version of grpc has one.

    The public `write` is avoided because of its error handling. If the stream has already ended, it
    permanently sets the call's status to INTERNAL, which hides the server's real status and last messages.
    """
    inner = getattr(call, "_cython_call", None)
    write: Callable[[bytes], Awaitable[None]] = getattr(inner, "send_serialized_message", call.write)
    return write


def _rpc_error(error: grpc.aio.AioRpcError) -> RpcError:
    return _error_of(error.code(), error.details())


def _error_of(code: grpc.StatusCode, details: str | None) -> RpcError:
    if details and details.startswith(_UNRESOLVED):
        details = f"{NO_LOOKUP} for {details.removeprefix(_UNRESOLVED)}"
    return RpcError(status_of(code), details or "")


def _cancelled() -> RpcError:
    return RpcError(Status.CANCELLED, "the stream was cancelled")


def _cancel(call: grpc.aio.StreamStreamCall[Any, Any]) -> None:
    """Cancel a call, and finish what grpcio leaves undone if the call was still connecting."""
    call.cancel()
    if (sent := getattr(call, "_metadata_sent", None)) is not None:
        sent.set()  # `wait_for_connection` would never return.
    if (opening := getattr(call, "_initializer", None)) is not None:
        opening.add_done_callback(_drop_cancellation)  # Its traceback refers to the call.


def _drop_cancellation(task: asyncio.Task[None]) -> None:
    if task.cancelled():
        with suppress(asyncio.CancelledError):
            task.result()


def _is_for_task(cancellation: asyncio.CancelledError) -> bool:
    """Drop the traceback of a cancellation, and return whether the current task is being cancelled.

    grpc raises CancelledError for a cancelled call as well as for a cancelled task; this tells them apart.
    """
    cancellation.__traceback__ = cancellation.__context__ = None
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0
