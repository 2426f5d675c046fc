"""A client's HTTP/2 connection: the handshake, flow control, keepalive pings and graceful shutdown."""

from __future__ import annotations

import asyncio
import logging
import os
import ssl
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Final, Protocol, cast

from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import Event, RemoteSettingsChanged, WindowUpdated
from h2.exceptions import NoSuchStreamError, ProtocolError
from h2.settings import SettingCodes

from streamkeep_common.limits import KIB, MIB
from streamkeep_common.seams.failures import NOT_CONNECTED
from streamkeep_common.seams.http2.wire import Fields
from streamkeep_common.seams.network import (
    CONNECT_TIMEOUT_MS,
    KEEPALIVE_MS,
    KEEPALIVE_TIMEOUT_MS,
    RpcError,
    Status,
)
from streamkeep_common.seams.redialing import OnFailure
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_common.seams.tcp.addresses import connect, hang_up
from streamkeep_common.seams.tcp.resolver import RESOLVER, host_of
from streamkeep_common.seams.tls.contexts import LoadedTls
from streamkeep_common.tasks import AutoResetEvent, start_task

WINDOW_BYTES: Final = 2 * MIB
"""The bytes that a server may send on a stream before they are read."""

_CONNECTION_WINDOW_BYTES: Final = 512 * MIB
"""This is renewed whether or not the streams are read, so that one stream never holds up another."""
_MAX_FRAME_BYTES: Final = 256 * KIB
_READ_BYTES: Final = 64 * KIB
_LAST_STREAM_ID: Final = 2**30
_FRAME_HEADER_BYTES: Final = 9
_GOAWAY: Final = 7
_SETTINGS: Final[dict[SettingCodes | int, int]] = {
    SettingCodes.ENABLE_PUSH: 0,
    SettingCodes.INITIAL_WINDOW_SIZE: WINDOW_BYTES,
    SettingCodes.MAX_FRAME_SIZE: _MAX_FRAME_BYTES,
}

_may_log: Final = ContextVar("may_log", default=True)
for _name in ("hpack.hpack", "hpack.table"):
    logging.getLogger(_name).addFilter(lambda _record: _may_log.get())


@contextmanager
def _unlogged() -> Iterator[None]:
    """Drop hpack's debug messages, which contain the headers, and so the credentials."""
    token = _may_log.set(False)
    try:
        yield
    finally:
        _may_log.reset(token)


class Stream(Protocol):
    """What a connection needs of its streams."""

    id: int
    """0 until the connection has sent the request's headers."""
    may_send: AutoResetEvent

    def handle(self, event: Event) -> None: ...

    def end(self, error: RpcError) -> None:
        """Fail the stream, and call `remove`."""


class Http2Connection(asyncio.BufferedProtocol):
    """One attempt to connect, and the streams on it. They fail with UNAVAILABLE when it is lost."""

    def __init__(
        self, address: str, ips: Sequence[str], tls: LoadedTls | None, on_failure: OnFailure
    ) -> None:
        self.takes_streams = True
        self._address, self._ips, self._tls, self._on_failure = address, ips, tls, on_failure
        authority = (tls.server_name if tls else None) or address
        self._origin = [(":scheme", "https" if tls else "http"), (":authority", authority)]
        self._h2 = H2Connection()
        self._transport: asyncio.Transport | None = None
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._received = bytearray()
        self._waiting: dict[Stream, Fields] = {}
        self._streams: dict[int, Stream] = {}
        self._greeted = asyncio.Event()
        self._heard = AutoResetEvent()
        self._is_full = False
        self._is_closed = False
        self._running = start_task(self._run())

    @property
    def has_streams(self) -> bool:
        return bool(self._waiting or self._streams)

    def close(self, error: RpcError) -> None:
        """Close the connection now, and fail its streams with `error`."""
        if self._is_closed:
            return
        self._is_closed, self.takes_streams = True, False
        self._running.cancel()
        for stream in (*self._waiting, *self._streams.values()):
            stream.end(error)
        if self._transport is not None:
            hang_up(self._transport.get_extra_info("socket"))
            self._transport.abort()

    # --- for streams ---

    def add(self, stream: Stream, fields: Fields) -> None:
        self._waiting[stream] = fields
        self._start_waiting()

    def remove(self, stream: Stream) -> None:
        self._waiting.pop(stream, None)
        self._streams.pop(stream.id, None)
        if self._is_closed:
            return
        if stream.id:
            with suppress(NoSuchStreamError):  # Both sides have ended it.
                self._h2.reset_stream(stream.id, ErrorCodes.CANCEL)
        self._start_waiting()
        self._close_if_drained()

    def send(self, stream_id: int, data: memoryview) -> memoryview:
        """Send as much as flow control allows, and return the rest."""
        while data and not self._is_full and (room := self._h2.local_flow_control_window(stream_id)) > 0:
            size = min(room, self._h2.max_outbound_frame_size, _MAX_FRAME_BYTES)
            self._h2.send_data(stream_id, data[:size])
            self._flush()
            data = data[size:]
        return data

    def half_close(self, stream_id: int) -> None:
        self._h2.end_stream(stream_id)
        self._flush()

    def grant(self, stream_id: int, size: int) -> None:
        """Let the server send `size` more bytes on a stream."""
        self._h2.increment_flow_control_window(size, stream_id)
        self._flush()

    # --- for asyncio ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._h2.initiate_connection()
        self._h2.update_settings(_SETTINGS)
        self._flush()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._lose("connection closed" if exc is None else _reason(exc))

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        self._wake_senders()

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 (asyncio's signature)
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._heard.set()
        self._received += self._buffer[:nbytes]
        try:
            with _unlogged():
                while not self._is_closed and (frame := _take_frame(self._received)):
                    self._handle(frame)
        except ProtocolError as error:
            self._lose(f"the peer does not follow HTTP/2: {error}")
        self._flush()

    # --- internals ---

    async def _run(self) -> None:
        try:
            ips = self._ips or (await RESOLVER.resolve(host_of(self._address), or_last_known=False)).ips
            await connect(self._address, ips, self._protocol, CONNECT_TIMEOUT_MS / 1_000)
            async with RunningTimeout(CONNECT_TIMEOUT_MS / 1_000):
                await self._greeted.wait()
            while True:
                if not await self._heard.wait(KEEPALIVE_MS / 1_000):
                    self._h2.ping(bytes(8))
                    self._flush()
                    async with RunningTimeout(KEEPALIVE_TIMEOUT_MS / 1_000):
                        await self._heard.wait()
        except Exception as error:  # Any error must reach the callers that wait for this connection.
            self._lose(_reason(error))
        finally:
            self._lose("the event loop is shutting down")

    def _protocol(self) -> asyncio.BufferedProtocol:
        return self if self._tls is None else self._tls.connect(self, self._address)

    def _handle(self, frame: bytes) -> None:
        if frame[3] == _GOAWAY:  # After this frame, h2 would refuse the answers that are still to come.
            self._drain(int.from_bytes(frame[_FRAME_HEADER_BYTES:][:4]) % 2**31)
            return
        if self._h2.inbound_flow_control_window < _CONNECTION_WINDOW_BYTES:
            self._h2.increment_flow_control_window(_CONNECTION_WINDOW_BYTES)
        for event in self._h2.receive_data(frame):
            if isinstance(event, RemoteSettingsChanged | WindowUpdated):
                self._greeted.set()
                self._start_waiting()
                self._wake_senders()
            elif stream := self._streams.get(getattr(event, "stream_id", 0)):
                stream.handle(event)

    def _start_waiting(self) -> None:
        limit = self._h2.remote_settings.max_concurrent_streams if self._greeted.is_set() else 0
        while self._waiting and len(self._streams) < limit:
            stream = next(iter(self._waiting))
            stream.id = self._h2.get_next_available_stream_id()
            self._streams[stream.id] = stream
            self.takes_streams &= stream.id < _LAST_STREAM_ID
            with _unlogged():
                self._h2.send_headers(stream.id, self._origin + self._waiting.pop(stream))
            stream.may_send.set()
        self._flush()

    def _drain(self, last_id: int) -> None:
        """Let the streams up to `last_id` finish. The server will not process the others."""
        self.takes_streams = False
        refused = [*self._waiting, *(each for each in self._streams.values() if each.id > last_id)]
        self._waiting.clear()
        for stream in refused:
            stream.end(RpcError(Status.UNAVAILABLE, "the server is closing the connection"))
        self._close_if_drained()

    def _close_if_drained(self) -> None:
        if not (self.takes_streams or self._streams):
            self._lose("connection closed")

    def _lose(self, reason: str) -> None:
        what = "lost the connection" if self._greeted.is_set() else NOT_CONNECTED
        error = RpcError(Status.UNAVAILABLE, f"{what} to {self._address}: {reason}")
        if not (self._greeted.is_set() or self._is_closed):
            self._on_failure(error)
        self.close(error)

    def _wake_senders(self) -> None:
        for stream in self._streams.values():
            stream.may_send.set()

    def _flush(self) -> None:
        if (data := self._h2.data_to_send()) and self._transport and not self._transport.is_closing():
            self._transport.write(data)


def _take_frame(received: bytearray) -> bytes | None:
    """Remove and return the first frame, if it is complete."""
    size = int.from_bytes(received[:3])
    if size > _MAX_FRAME_BYTES:
        raise ProtocolError(f"a frame of {size} bytes is over the limit")
    if len(received) < _FRAME_HEADER_BYTES + size:
        return None
    frame = bytes(received[: _FRAME_HEADER_BYTES + size])
    del received[: len(frame)]
    return frame


def _reason(error: Exception) -> str:
    """Describe a failure in grpcio's words, by which the layers above recognize it."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, OSError) and error.errno and not isinstance(error, ssl.SSLError):
        return os.strerror(error.errno)
    return str(error) or type(error).__name__
