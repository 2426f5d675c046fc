"""The server side of a connection to a TLS listener, with the limits that apply until it authenticates.

Plaintext connections are accepted too, and marked as such. Authentication can then reject them with an error
that the client can read, or admit them while a cluster is migrating to TLS. This also lets Kubernetes' gRPC
probes, which have no TLS, reach the health service.
"""

from __future__ import annotations

import asyncio
import re
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, cast

from streamkeep_common.limits import KIB
from streamkeep_common.seams.tls.contexts import TlsContexts
from streamkeep_common.seams.tls.layer import TlsLayer
from streamkeep_common.seams.tls.pending import PendingConnections

AUTHENTICATION_S: Final = 10.0
"""A connection is closed after this long unless a call on it has authenticated."""
UNAUTHENTICATED_BYTES: Final = 64 * KIB
"""The most bytes that the server reads from a connection before its client has authenticated.

A larger first request still succeeds: its credentials are at the start, and reading resumes once they have
been accepted.
"""
OVER_LIMIT_S: Final = 1.0
"""How long a client still has to authenticate after using up the bytes allowed before authentication."""
LINGER_S: Final = 0.2
"""The delay before closing a connection, which gives the client time to read the error sent to it."""
RELAYED_DESCRIPTORS: Final = 4
"""The file descriptors of a connection that is relayed to gRPC: its own, and three for the Unix socket."""

_CLIENT_HELLO: Final = re.compile(b"\x16\x03[\x01-\x04]")
_SNIFFED_BYTES: Final = 3


@dataclass(frozen=True, slots=True)
class ServerTls:
    """A listener's TLS configuration, and the tracker of its connections that have not authenticated yet.

    `on_refused` is called with the peer's address and the reason whenever a handshake fails.
    """

    contexts: TlsContexts
    pending: PendingConnections[AcceptedConnection]
    on_refused: Callable[[str, str], None]

    def accept(self, inner: asyncio.BufferedProtocol) -> AcceptedConnection:
        return AcceptedConnection(inner, self)


class AcceptedConnection(TlsLayer):
    """A client's connection to a TLS listener. Until it authenticates, its lifetime and input are limited.

    It implements `seams.Connection`. The asyncio protocol that runs on top of it obtains this object from
    `get_extra_info("connection")`.
    """

    def __init__(self, inner: asyncio.BufferedProtocol, tls: ServerTls) -> None:
        super().__init__(inner, tls.contexts.current().context, None)
        self.peer = ""
        self.is_tls = True
        self.certificate: bytes | None = None
        self.descriptors = 1
        self._on_closed: list[Callable[[], None]] = []
        self._pending = tls.pending
        self._on_refused = tls.on_refused
        self._first_bytes: bytes | None = b""
        """The bytes received so far, or None once they have shown whether the client uses TLS."""
        self._allowance: int | None = UNAUTHENTICATED_BYTES
        """The bytes that may still be read before authentication, or None once it has succeeded."""
        self._is_paused = False
        self._deadlines: list[asyncio.TimerHandle] = []
        self._has_ended = False

    # --- seams.Connection ---

    def when_closed(self, callback: Callable[[], None]) -> None:
        if self._has_ended:
            callback()
        else:
            self._on_closed.append(callback)

    def admit(self) -> None:
        if self._allowance is not None:
            self._allowance = None
            self._stop_waiting()
            self._regulate_reading()

    def close(self) -> None:
        asyncio.get_running_loop().call_later(LINGER_S, self._shut_down)

    # --- the socket's protocol ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        peer = transport.get_extra_info("peername")  # None if the client has already disconnected
        self.peer = f"{peer[0]}:{peer[1]}" if peer else ""
        self._close_unless_admitted(AUTHENTICATION_S)
        super().connection_made(transport)
        if surplus := self._pending.add(self, self.peer.rpartition(":")[0]):
            surplus.abort()

    def get_buffer(self, sizehint: int) -> memoryview:
        return super().get_buffer(sizehint)[: self._allowance]

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_waiting()
        super().connection_lost(exc)
        self._has_ended = True
        while self._on_closed:
            self._on_closed.pop()()

    # --- the inner protocol's transport ---

    def write(self, data: bytes) -> None:
        if self.is_tls:
            super().write(data)
        elif not self.is_closing():
            self._socket.write(data)

    def get_extra_info(self, name: str) -> Any:
        return self if name == "connection" else super().get_extra_info(name)

    def pause_reading(self) -> None:
        self._is_paused = True
        self._regulate_reading()

    def resume_reading(self) -> None:
        self._is_paused = False
        self._regulate_reading()

    def abort(self) -> None:
        if not self._has_ended:
            super().abort()

    # --- receiving ---

    def _received(self, data: memoryview) -> None:
        self._charge(len(data))
        if self._first_bytes is not None:
            data = self._sniff(self._first_bytes + data)
        if self.is_tls:
            self._decrypt(data)
        else:
            self._forward(data)

    def _sniff(self, first: bytes) -> memoryview:
        """Detect from a connection's first bytes whether the client uses TLS.

        Returns those bytes for processing, or nothing until enough have arrived to decide.
        """
        if len(first) < _SNIFFED_BYTES:
            self._first_bytes = first
            return memoryview(b"")
        self._first_bytes = None
        self.is_tls = _CLIENT_HELLO.match(first) is not None
        if not self.is_tls:
            self._established()
        return memoryview(first)

    def _forward(self, data: memoryview) -> None:
        while data and not self.is_closing():
            buffer = cast(memoryview, self._inner.get_buffer(-1))
            count = min(len(buffer), len(data))
            buffer[:count], data = data[:count], data[count:]
            self._inner.buffer_updated(count)

    def _established(self) -> None:
        if self.is_tls:
            self.certificate = self._tls.getpeercert(binary_form=True)
        super()._established()

    def _failed(self, error: ssl.SSLError) -> None:
        self.close()
        reason = getattr(error, "verify_message", None) or str(error.reason).replace("_", " ").lower()
        self._on_refused(self.peer, f"TLS failed: {reason}")

    # --- closing ---

    def _notify_close(self) -> None:
        if self.is_tls:
            super()._notify_close()

    def _shut_down(self) -> None:
        """Close the connection gracefully, and abort it after LINGER_S in case the client does not read."""
        if not self._has_ended:
            self.close_when_sent()
            asyncio.get_running_loop().call_later(LINGER_S, self.abort)

    # --- limits ---

    def _charge(self, count: int) -> None:
        if self._allowance is not None:
            self._allowance -= count
            if self._allowance == 0:
                self._close_unless_admitted(OVER_LIMIT_S)
                self._regulate_reading()

    def _regulate_reading(self) -> None:
        if self._socket.is_closing():
            return
        if self._is_paused or self._allowance == 0:
            self._socket.pause_reading()
        else:
            self._socket.resume_reading()

    def _close_unless_admitted(self, delay_s: float) -> None:
        self._deadlines.append(asyncio.get_running_loop().call_later(delay_s, self._shut_down))

    def _stop_waiting(self) -> None:
        self._pending.discard(self)
        while self._deadlines:
            self._deadlines.pop().cancel()
