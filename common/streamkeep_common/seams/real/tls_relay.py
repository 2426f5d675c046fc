"""Terminates TLS in front of a gRPC server, and relays the bytes to it through a Unix socket.

gRPC's own TLS server cannot ask for an optional client certificate, limit or close one connection, or share a
port with plaintext.

The relay connects to gRPC from a randomly named socket for each client. gRPC reports that name as a call's
peer, which identifies the real client. A local process that connects to the Unix socket directly has no known
name, and is refused. The names are abstract on Linux. macOS has no such names, so there they are files.
"""

from __future__ import annotations

import asyncio
import logging
import os
import socket
from pathlib import Path
from typing import Final, cast

from streamkeep_common.limits import KIB
from streamkeep_common.platforms import IS_LINUX
from streamkeep_common.seams.network import CallInfo, Headers, Listener, RpcError, Status
from streamkeep_common.seams.tcp.addresses import accept_on, notice_dead_peer, stop_accepting
from streamkeep_common.seams.tls.accepting import RELAYED_DESCRIPTORS, AcceptedConnection, ServerTls
from streamkeep_common.tasks import start_task

_ABSTRACT: Final = "unix-abstract:"
_FILE: Final = "unix:"
_PREFIX: Final = _ABSTRACT if IS_LINUX else f"{_FILE}/tmp/"  # noqa: S108 (TMPDIR may be too long for a socket)
_TLS_RECORD_BYTES: Final = 16 * KIB

_logger = logging.getLogger(__name__)


class TlsRelay:
    """A `seams.Listener` that terminates TLS and relays connections to a gRPC server at `inner_address`."""

    def __init__(self, tls: ServerTls) -> None:
        self.address = ""
        self.inner_address = _random_address()
        self.clients: dict[str, _Client] = {}
        """The relayed connections, keyed by the peer address that gRPC sees."""
        self.buffer = memoryview(bytearray(_TLS_RECORD_BYTES))
        self._tls = tls
        self._servers: list[asyncio.Server] = []

    async def start(self, address: str, inner: Listener) -> Listener:
        """Listen on host:port, and relay connections to the running gRPC server `inner`.

        If the address cannot be bound, stop `inner` and raise OSError.
        """
        self._inner = inner
        try:
            self.address, self._servers = await accept_on(address, lambda: self._tls.accept(_Client(self)))
        except OSError:
            await inner.stop(0)
            raise
        return self

    def caller(self, peer: str, headers: Headers) -> CallInfo:
        """Return the real client of a call, given the peer name that gRPC reports for the relay's socket.

        Raises RpcError if the call did not come through this relay.
        """
        client = self.clients.get(peer)
        if client is None:
            raise RpcError(
                Status.UNAVAILABLE, "the call did not arrive on an open connection of this listener"
            )
        return CallInfo(client.connection.peer, headers, client.connection)

    async def stop(self, grace_s: float) -> None:
        await stop_accepting(self._servers)
        await self._inner.stop(grace_s)
        while self.clients:
            clients = list(self.clients.values())
            for client in clients:
                client.connection.close()
            await asyncio.wait([client.relaying for client in clients])


class _Client(asyncio.BufferedProtocol):
    """The side of a relayed connection that faces the client."""

    def __init__(self, relay: TlsRelay) -> None:
        self._relay = relay
        self._address = _random_address()
        self._grpc: asyncio.Transport | None = None
        self._early = bytearray()
        self._is_lost = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.connection = cast(AcceptedConnection, transport)
        self.connection.descriptors = RELAYED_DESCRIPTORS
        notice_dead_peer(transport.get_extra_info("socket"))
        self._relay.clients[self._address] = self
        self.relaying = start_task(self._run())

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 (asyncio's signature)
        return self._relay.buffer

    def buffer_updated(self, nbytes: int) -> None:
        data = bytes(self._relay.buffer[:nbytes])
        if self._grpc is None:
            self._early += data
        elif not self._grpc.is_closing():
            self._grpc.write(data)

    def pause_writing(self) -> None:
        if self._grpc is not None and not self._grpc.is_closing():
            self._grpc.pause_reading()

    def resume_writing(self) -> None:
        if self._grpc is not None and not self._grpc.is_closing():
            self._grpc.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 (asyncio's signature)
        self._is_lost.set()

    async def _run(self) -> None:
        """Relay the connection to the gRPC server until the client disconnects."""
        try:
            # gRPC calls are matched to this client by this socket's name. Keeping the socket open stops
            # another client from getting the same name.
            with socket.socket(socket.AF_UNIX) as named:
                await self._connect(named)
                await self._is_lost.wait()
        except OSError as error:
            _logger.warning("the connection from %s was dropped: %s", self.connection.peer, error)
        finally:
            del self._relay.clients[self._address]
            _release(self._address)
            self.connection.abort()
            if self._grpc is not None:
                self._grpc.close()

    async def _connect(self, named: socket.socket) -> None:
        named.setblocking(False)
        named.bind(_socket_name(self._address))
        named.connect(_socket_name(self._relay.inner_address))
        loop = asyncio.get_running_loop()
        self._grpc, _ = await loop.create_unix_connection(lambda: _Grpc(self.connection), sock=named.dup())
        if not self._grpc.is_closing():
            self._grpc.write(bytes(self._early))
        self._early.clear()


class _Grpc(asyncio.Protocol):
    """The side of a relayed connection that faces the gRPC server."""

    def __init__(self, connection: AcceptedConnection) -> None:
        self._connection = connection

    def data_received(self, data: bytes) -> None:
        self._connection.write(data)

    def pause_writing(self) -> None:
        self._connection.pause_reading()

    def resume_writing(self) -> None:
        self._connection.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 (asyncio's signature)
        self._connection.close_when_sent()


def _random_address() -> str:
    return f"{_PREFIX}streamkeep-{os.urandom(16).hex()}"


def _release(address: str) -> None:
    if address.startswith(_FILE):
        Path(_socket_name(address)).unlink(missing_ok=True)


def _socket_name(address: str) -> str:
    return address.replace(_ABSTRACT, "\0", 1).removeprefix(_FILE)
