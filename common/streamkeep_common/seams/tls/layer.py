"""A TLS layer between an asyncio socket transport and the application protocol that runs on it.

asyncio's own layer cannot share a port with plaintext, drops the alert that tells a client why its handshake
failed, and keeps a 256 KiB buffer for each connection.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import threading
from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property
from typing import Any, Final, cast

from streamkeep_common.limits import KIB

CHUNK_BYTES: Final = 256 * KIB
"""The most bytes to read or encrypt at a time. Larger chunks would permanently enlarge OpenSSL's buffers."""


class _Scratch(threading.local):
    """A receive buffer shared by all connections of a thread.

    Sharing is safe, because received bytes are passed on immediately.
    """

    @cached_property
    def buffer(self) -> memoryview:
        return memoryview(bytearray(CHUNK_BYTES))


_scratch = _Scratch()


class TlsLayer(asyncio.BufferedProtocol):
    """Encrypts the connection of the protocol `inner`, as a client if `host` is given and else as a server.

    Data that `inner` writes during the handshake is sent after it.
    """

    def __init__(self, inner: asyncio.BufferedProtocol, context: ssl.SSLContext, host: str | None) -> None:
        self._inner = inner
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, host is None, host)
        self._early_writes: list[bytes] | None = []
        """The data written during the handshake, or None once the handshake is complete."""
        self._failure: ssl.SSLError | None = None

    # --- the socket's protocol ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)
        with suppress(OSError):  # the peer has already disconnected, which the transport notices
            transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._inner.connection_made(cast(asyncio.Transport, self))
        self._decrypt(b"")

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 (asyncio's signature)
        return _scratch.buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._received(_scratch.buffer[:nbytes])

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        self._inner.connection_lost(self._failure or exc)

    # --- the inner protocol's transport ---

    def write(self, data: bytes) -> None:
        if self._early_writes is not None:
            self._early_writes.append(data)
            return
        rest = memoryview(data)
        while rest and not self.is_closing():
            rest = rest[self._tls.write(rest[:CHUNK_BYTES]) :]
            self._socket.write(self._outgoing.read())

    def writelines(self, pieces: Iterable[bytes | memoryview]) -> None:
        self.write(b"".join(pieces))  # Otherwise each small piece would take a TLS record and a system call.

    def get_write_buffer_size(self) -> int:
        return self._socket.get_write_buffer_size()

    def get_extra_info(self, name: str) -> Any:
        return self._socket.get_extra_info(name)

    def is_closing(self) -> bool:
        return self._failure is not None or self._socket.is_closing()

    def pause_reading(self) -> None:
        """Stop reading from the socket. Data that has already been read is still delivered."""
        self._socket.pause_reading()

    def resume_reading(self) -> None:
        self._socket.resume_reading()

    def abort(self) -> None:
        """Close the connection without a TLS close_notify alert.

        The alert is not needed to detect truncation, because gRPC and Streamkeep's TCP protocol both mark the
        end of a stream themselves.
        """
        self._socket.abort()

    def close_when_sent(self) -> None:
        """Send the remaining data and a TLS close_notify alert, then close.

        Other TLS libraries require the alert.
        """
        if self._early_writes is None and not self.is_closing():
            self._notify_close()
        self._socket.close()

    # --- TLS ---

    def _received(self, data: memoryview) -> None:
        self._decrypt(data)

    def _decrypt(self, data: bytes | memoryview) -> None:
        if self._failure is not None:
            return
        self._incoming.write(data)
        try:
            if self._early_writes is not None:
                self._tls.do_handshake()
                self._established()
            self._deliver()
        except ssl.SSLWantReadError:
            self._flush()
        except ssl.SSLError as error:
            self._flush()
            self._failure = error
            self._failed(error)

    def _established(self) -> None:
        early, self._early_writes = self._early_writes or [], None
        self.write(b"".join(early))

    def _deliver(self) -> None:
        """Decrypt the received data and pass it to the inner protocol. Raises SSLWantReadError when done."""
        while not self._socket.is_closing():
            self._fill(cast(memoryview, self._inner.get_buffer(-1)))

    def _fill(self, buffer: memoryview) -> None:
        """Decrypt as much as fits into `buffer`, and pass it to the inner protocol in one call.

        This takes several reads, because each returns one TLS record of at most 16 KiB.
        """
        read, filled, size = cast(Any, self._tls.read), 0, len(buffer)  # given a buffer, it returns a count
        try:
            while filled < size and (count := read(size, buffer[filled:])):
                filled += count
        finally:
            if filled:
                self._inner.buffer_updated(filled)
        if filled < size:  # the peer has sent close_notify
            self.close_when_sent()

    def _notify_close(self) -> None:
        with suppress(ssl.SSLError):  # unwrap also tries to read the peer's close_notify; do not wait for it
            self._tls.unwrap()
        self._flush()

    def _flush(self) -> None:
        if self._outgoing.pending and not self._socket.is_closing():
            self._socket.write(self._outgoing.read())

    def _failed(self, _error: ssl.SSLError) -> None:
        self._socket.close()
