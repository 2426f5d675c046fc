"""One gRPC call on an HTTP/2 connection."""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Final, Generic

from h2.events import DataReceived, Event, ResponseReceived, StreamEnded, StreamReset, TrailersReceived

from streamkeep_common.seams.http2.connection import WINDOW_BYTES, Http2Connection
from streamkeep_common.seams.http2.wire import Fields, outcome_of, reset_error, take_messages, with_prefix
from streamkeep_common.seams.messages import parse, serialize_in_pieces
from streamkeep_common.seams.network import Pieces, Q, R, RpcError, Status
from streamkeep_common.tasks import AutoResetEvent

_GRANT_BYTES: Final = WINDOW_BYTES // 4


class Http2Stream(Generic[Q, R]):
    """A `seams.ClientStream`. The server may send more only while no complete message is unread."""

    received_bytes = 0

    def __init__(self, connection: Http2Connection, fields: Fields, response_type: type[R]) -> None:
        self.id = 0
        self._used_bytes = 0
        self.may_send = AutoResetEvent()
        self._connection = connection
        self._response_type = response_type
        self._response: dict[bytes, bytes] = {}
        self._partial = bytearray()
        self._inbox: deque[bytearray] = deque()
        self._arrival = AutoResetEvent()
        self._granted_bytes = 0
        self._is_half_closed = False
        self._has_ended = False
        self._error: RpcError | None = None
        connection.add(self, fields)

    async def send(self, message: Q | bytes | Pieces) -> None:
        if self._is_half_closed:
            raise RuntimeError("send after half_close")
        rest = memoryview(with_prefix(serialize_in_pieces(message)))
        try:
            while not self._has_ended:
                if self.id and not (rest := self._connection.send(self.id, rest)):
                    return
                await self.may_send.wait()
        except asyncio.CancelledError:
            self.cancel()
            raise
        self._raise_error()
        raise RpcError(Status.UNAVAILABLE, "the server has ended the stream")

    async def receive(self) -> R | None:
        while not self._inbox:
            if self._has_ended:
                self._raise_error()
                return None
            await self._arrival.wait()
        message = self._inbox.popleft()
        self._grant()
        return parse(self._response_type, message, Status.INTERNAL)

    async def half_close(self) -> None:
        while not (self.id or self._has_ended):
            await self.may_send.wait()
        if not (self._is_half_closed or self._has_ended):
            self._connection.half_close(self.id)
        self._is_half_closed = True

    def cancel(self) -> None:
        if not self._has_ended:
            self._inbox.clear()
            self.end(RpcError(Status.CANCELLED, "the stream was cancelled"))

    def handle(self, event: Event) -> None:
        match event:
            case ResponseReceived() | TrailersReceived():
                self._response.update(event.headers)
                if self._response.get(b":status") != b"200":  # The body is a proxy's error page.
                    self.end(outcome_of(self._response))
            case DataReceived():
                self._take(event)
            case StreamEnded():
                cut = RpcError(Status.INTERNAL, "the last message is incomplete") if self._partial else None
                self.end(outcome_of(self._response) or cut)
            case StreamReset():
                self.end(reset_error(event.error_code))

    def end(self, error: RpcError | None) -> None:
        self._has_ended, self._error = True, error
        self._arrival.set()
        self.may_send.set()
        self._connection.remove(self)

    def _take(self, event: DataReceived) -> None:
        self._used_bytes += event.flow_controlled_length
        self._partial += event.data
        try:
            self._inbox.extend(take_messages(self._partial))
        except RpcError as error:
            self.end(error)
        if self._inbox:
            self._arrival.set()
        elif not event.stream_ended:
            self._grant()

    def _grant(self) -> None:
        owed_bytes = self._used_bytes - self._granted_bytes
        if owed_bytes >= _GRANT_BYTES and not (self._inbox or self._has_ended):
            self._granted_bytes += owed_bytes
            self._connection.grant(self.id, owed_bytes)

    def _raise_error(self) -> None:
        if self._error is not None:
            raise RpcError(self._error.status, self._error.detail)
