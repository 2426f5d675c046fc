"""A gRPC channel that makes a new HTTP/2 connection whenever it has no usable one."""

from __future__ import annotations

import asyncio
import math

from streamkeep_common.seams.calls import unary_call
from streamkeep_common.seams.http2.connection import Http2Connection
from streamkeep_common.seams.http2.stream import Http2Stream
from streamkeep_common.seams.http2.wire import request_fields
from streamkeep_common.seams.network import Q, R, RpcError, Status, StreamMethod, UnaryMethod
from streamkeep_common.seams.tls.contexts import TlsContexts

_CLOSED = "the channel is closed"


class Http2Channel:
    """A `seams.Channel`. Like grpcio's, it keeps the TLS files that were current when it was created."""

    def __init__(self, address: str, tls: TlsContexts | None = None) -> None:
        self._address = address
        self._tls = None if tls is None else tls.current()
        self._connections: list[Http2Connection] = []
        """All but the last one only finish their streams."""
        self._is_closed = False

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        return await unary_call(self._open(method, timeout_s), request, timeout_s=timeout_s)

    def open(self, method: StreamMethod[Q, R]) -> Http2Stream[Q, R]:
        return self._open(method, math.inf)

    async def close(self) -> None:
        self._is_closed = True
        for connection in tuple(self._connections):
            connection.close(RpcError(Status.CANCELLED, _CLOSED))
        await asyncio.sleep(0)  # asyncio closes the sockets in its next iteration.

    def _open(self, method: UnaryMethod[Q, R] | StreamMethod[Q, R], timeout_s: float) -> Http2Stream[Q, R]:
        if self._is_closed:
            raise RpcError(Status.CANCELLED, _CLOSED)
        if not (self._connections and self._connections[-1].takes_streams):
            self._connections.append(Http2Connection(self._address, self._tls, self._connections.remove))
        fields = request_fields(method.path, method.headers, timeout_s)
        return Http2Stream(self._connections[-1], fields, method.response_type)
