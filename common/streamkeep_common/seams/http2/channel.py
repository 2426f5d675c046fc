"""A gRPC channel on this package's HTTP/2 connections."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from functools import partial

from streamkeep_common.seams.calls import unary_call
from streamkeep_common.seams.http2.connection import Http2Connection
from streamkeep_common.seams.http2.stream import Http2Stream
from streamkeep_common.seams.http2.wire import request_fields
from streamkeep_common.seams.network import Q, R, RpcError, Status, StreamMethod, UnaryMethod
from streamkeep_common.seams.redialing import CLOSED, OnFailure, RedialingChannel
from streamkeep_common.seams.tls.contexts import LoadedTls, TlsContexts


class Http2Channel(RedialingChannel):
    """A `seams.Channel`. Like grpcio's, it keeps the TLS files that were current when it was created."""

    def __init__(self, address: str, tls: TlsContexts | None = None) -> None:
        loaded = None if tls is None else tls.current()
        super().__init__(address, partial(_Link, address, loaded), is_tls=tls is not None)


class _Link:
    def __init__(
        self, address: str, tls: LoadedTls | None, ips: Sequence[str], on_failure: OnFailure
    ) -> None:
        self._connection = Http2Connection(address, ips, tls, on_failure)

    @property
    def takes_calls(self) -> bool:
        return self._connection.takes_streams

    @property
    def has_calls(self) -> bool:
        return self._connection.has_streams

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        return await unary_call(self._open(method, timeout_s), request, timeout_s=timeout_s)

    def open(self, method: StreamMethod[Q, R]) -> Http2Stream[Q, R]:
        return self._open(method, math.inf)

    async def close(self) -> None:
        self._connection.close(RpcError(Status.CANCELLED, CLOSED))
        await asyncio.sleep(0)  # asyncio closes the socket in its next iteration.

    def _open(self, method: UnaryMethod[Q, R] | StreamMethod[Q, R], timeout_s: float) -> Http2Stream[Q, R]:
        if not self.takes_calls:
            raise RpcError(Status.UNAVAILABLE, "the server is closing the connection")
        fields = request_fields(method.path, method.headers, timeout_s)
        return Http2Stream(self._connection, fields, method.response_type)
