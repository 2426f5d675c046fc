"""An in-process network, on which every event loop and thread can reach servers in any other.

Addresses are only names in this module's registry of listeners, and no socket is bound. The exception is
`serve_bytes`, which binds a real port because third-party client libraries connect to it.
"""

from __future__ import annotations

import asyncio
import contextvars
import errno
import logging
import os
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

from google.protobuf.message import Message

from streamkeep_common.seams.calls import Calls, unary_call
from streamkeep_common.seams.memory.addresses import is_in_process
from streamkeep_common.seams.memory.network_stream import MemoryClientStream, MemoryServerStream
from streamkeep_common.seams.network import (
    ByteHandler,
    Listener,
    RpcError,
    Service,
    Status,
    StreamMethod,
    UnaryMethod,
)
from streamkeep_common.seams.tcp.byte_streams import ByteListener, listen_for_bytes
from streamkeep_common.seams.tls.accepting import ServerTls

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)

_LOOPBACK: Final = "127.0.0.1"
_FIRST_PORT: Final = 10_000
_LAST_PORT: Final = 65_535

_listeners: dict[str, MemoryListener] = {}
"""This process's listeners, by address. Single dict operations are atomic, so no lock is needed."""

_logger = logging.getLogger(__name__)


class MemoryListener:
    """An in-process `seams.Listener`. Its handlers run in the event loop and context that created it."""

    def __init__(
        self, address: str, services: Sequence[Service], *, on_stop: Callable[[MemoryListener], None]
    ) -> None:
        self.address = address
        self.process_id = os.getpid()
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()
        self._on_stop = on_stop
        self._calls = Calls(services, _logger)
        self._refusing = False

    def connect(self, client: MemoryClientStream[Any, Any]) -> None:
        """Accept a call: create its server-side stream and connect it to `client`.

        Any thread may call this.
        """
        server = MemoryServerStream[Any, Any](self._loop, self._calls.request_type(client.path))
        client.peer, server.peer = server, client
        if not server.post(self._accept, client.path, server):
            client.end(RpcError(Status.UNAVAILABLE, f"{self.address}: the server's event loop is closed"))

    def _accept(self, path: str, stream: MemoryServerStream[Any, Any]) -> None:
        if self._refusing:
            stream.finish(RpcError(Status.UNAVAILABLE, f"{self.address}: Connection refused"))
        else:
            stream.handler = self._context.copy().run(self._calls.start, path, stream)

    async def stop(self, grace_s: float) -> None:
        self._refusing = True
        self._on_stop(self)
        await self._calls.stop(grace_s)

    def kill(self) -> None:
        """Break all connections as if the server process had died, without waiting for handlers."""
        self._refusing = True
        for stream in self._calls.streams:
            stream.finish(RpcError(Status.UNAVAILABLE, "Connection closed by the server"))


class MemoryNetwork:
    """An in-process `seams.Network`. Every instance can reach the listeners of every other.

    Use one per server, so that `kill` breaks only that server's connections.
    """

    def __init__(self) -> None:
        self._channels: dict[MemoryChannel, None] = {}
        self._served: dict[MemoryListener, None] = {}
        self._byte_listeners: list[ByteListener] = []
        self._dead = False

    def dial(self, address: str) -> MemoryChannel:
        return MemoryChannel(address, self._channels)

    async def serve(
        self, address: str, services: Sequence[Service], tls: ServerTls | None = None
    ) -> MemoryListener:
        if tls is not None:
            raise OSError(errno.EINVAL, "an in-process cluster does not support TLS: use processes=True")
        if self._dead:
            raise OSError(errno.ENETDOWN, f"cannot listen on {address}: its server was killed")
        address = _with_free_port(address)
        listener = MemoryListener(address, services, on_stop=self._stopped)
        if _listeners.setdefault(address, listener) is not listener:
            raise OSError(errno.EADDRINUSE, f"cannot listen on {address}: Address already in use")
        self._served[listener] = None
        return listener

    async def serve_bytes(self, address: str, handler: ByteHandler, tls: ServerTls | None = None) -> Listener:
        if self._dead:
            raise OSError(errno.ENETDOWN, f"cannot listen on {address}: its server was killed")
        self._byte_listeners.append(await listen_for_bytes(address, handler, tls))
        return self._byte_listeners[-1]

    def kill(self) -> None:
        """Simulate the death of the process: break every connection and allow no new ones.

        Call it from the server's event loop.
        """
        self._dead = True
        for listener in tuple(self._served):
            self._stopped(listener)
            listener.kill()
        for byte_listener in self._byte_listeners:
            byte_listener.kill()
        for channel in tuple(self._channels):
            channel.kill()

    def _stopped(self, listener: MemoryListener) -> None:
        if listener in self._served:
            del self._served[listener]
            del _listeners[listener.address]


class MemoryChannel:
    """A client's channel to one in-process address; see `seams.Channel`."""

    def __init__(self, address: str, open_channels: dict[MemoryChannel, None]) -> None:
        self._address = address
        self._open_channels = open_channels
        self._streams: dict[MemoryClientStream[Any, Any], None] = {}
        self._closed = False
        open_channels[self] = None

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        return await unary_call(self._open(method), request, timeout_s=timeout_s)

    def open(self, method: StreamMethod[Q, R]) -> MemoryClientStream[Q, R]:
        return self._open(method)

    async def close(self) -> None:
        self.kill()

    def kill(self) -> None:
        """Close the channel and cancel its streams. This is the synchronous form of `close`."""
        self._closed = True
        self._open_channels.pop(self, None)
        for stream in tuple(self._streams):
            stream.cancel()

    def _open(self, method: UnaryMethod[Q, R] | StreamMethod[Q, R]) -> MemoryClientStream[Q, R]:
        if self._closed:
            raise RpcError(Status.CANCELLED, "the channel is closed")
        stream: MemoryClientStream[Q, R] = MemoryClientStream(method, on_end=self._streams.pop)
        self._streams[stream] = None
        listener = _listeners.get(self._address)
        if listener is None:
            stream.end(_not_listening(self._address))
        else:
            _check_process(listener)
            listener.connect(stream)
        return stream


def _with_free_port(address: str) -> str:
    """Return the listen address, with port 0 replaced by a port that no in-process listener uses.

    Raises OSError unless the host is an in-process name or the loopback address.
    """
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal() or int(port) > _LAST_PORT:
        raise OSError(errno.EINVAL, f"cannot listen on {address}: it is not host:port")
    if host != _LOOPBACK and not is_in_process(address):
        raise OSError(errno.EADDRNOTAVAIL, f"cannot listen on {address}: it is not an in-process address")
    if int(port):
        return address
    return next(
        found for number in range(_FIRST_PORT, _LAST_PORT) if (found := f"{host}:{number}") not in _listeners
    )


def check_not_inherited(addresses: Sequence[str]) -> None:
    """Raise RuntimeError if a server at one of the addresses runs in the parent of this process."""
    for address in addresses:
        if listener := _listeners.get(address):
            _check_process(listener)


def _check_process(listener: MemoryListener) -> None:
    if listener.process_id != os.getpid():
        raise RuntimeError(
            f"{listener.address} belongs to an in-process cluster in the parent of this forked process: "
            "connect from the parent, or start the cluster with processes=True"
        )


def _not_listening(address: str) -> RpcError:
    return RpcError(
        Status.UNAVAILABLE,
        f"no server is listening on {address} in this process: its cluster has stopped, or runs in another "
        "process",
    )
