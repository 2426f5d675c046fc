"""Connects to and binds addresses, and sets the socket options that detect a dead peer."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import struct
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final
from weakref import WeakSet

from streamkeep_common.platforms import at_fork
from streamkeep_common.seams.running_time import RunningTimeout

DEAD_AFTER_MS: Final = 10_000
"""How long sent data may remain unacknowledged before the peer is considered dead."""
NEXT_ADDRESS_S: Final = 1.0
BACKLOG: Final = 1_024
"""The listen backlog. It is large because all clients reconnect at the same time after a failover."""

_WILDCARDS: Final = {"0.0.0.0", "::"}  # noqa: S104 (only compared with the configured host)
_OPTIONS: Final = {
    "TCP_USER_TIMEOUT": DEAD_AFTER_MS,
    "TCP_KEEPIDLE": 5,
    "TCP_KEEPALIVE": 5,  # macOS's name for TCP_KEEPIDLE
    "TCP_KEEPINTVL": 2,
    "TCP_KEEPCNT": 3,
}
_LAST_ACK_RECEIVED: Final = struct.Struct("=56xI")
"""The field `tcpi_last_ack_recv` of Linux's `struct tcp_info`, in ms."""

_dialed: Final[WeakSet[asyncio.Transport]] = WeakSet()


def notice_dead_peer(connection: Any) -> None:
    """Make the kernel break a connection whose peer has vanished or hung.

    By default that takes 15 minutes, and never happens on an idle connection. Unsupported socket options are
    skipped.
    """
    with suppress(OSError):  # some systems fail if the peer has already disconnected
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _OPTIONS.items():
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def extend_user_timeout(connection: Any, unread_s: float) -> None:
    """Set the socket's TCP_USER_TIMEOUT to DEAD_AFTER_MS plus `unread_s` seconds.

    This lets a live peer pause its reading for that much longer before the kernel treats it as dead.
    """
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        timeout_ms = DEAD_AFTER_MS + int(1_000 * unread_s)
        with suppress(OSError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)


def last_acknowledged_ms(connection: Any) -> int:
    """Return how long ago the peer's kernel last answered, or 0 if that is unknown."""
    if sys.platform == "linux":
        with suppress(OSError):  # The connection has just ended.
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_ACK_RECEIVED.size)
            return int(_LAST_ACK_RECEIVED.unpack(info)[0])
    return 0


def hang_up(connection: Any) -> None:
    """Shut the socket down, so that the peer sees the end of the connection.

    Closing is not enough if a child holds the socket too, as after a fork without Python's hooks.
    """
    # uvloop's socket objects have no working shutdown, so use a duplicate. An error means the peer is gone.
    with suppress(OSError), socket.socket(fileno=socket.dup(connection.fileno())) as same:
        same.shutdown(socket.SHUT_RDWR)


async def connect(
    address: str, ips: Sequence[str], protocol: Callable[[], asyncio.BaseProtocol], step_s: float
) -> asyncio.Transport:
    """Connect to host:port at the first of its IP addresses that answers. Raises OSError or ValueError.

    `step_s` limits each attempt. One that is not the last gives way after NEXT_ADDRESS_S.
    """
    port = int(address.rpartition(":")[2])
    *others, last = ips
    for each in others:
        with suppress(OSError):  # includes TimeoutError
            async with RunningTimeout(min(step_s, NEXT_ADDRESS_S)):
                return await _dial(protocol, each, port)
    async with RunningTimeout(step_s):
        return await _dial(protocol, last, port)


async def _dial(protocol: Callable[[], asyncio.BaseProtocol], ip: str, port: int) -> asyncio.Transport:
    transport, _ = await asyncio.get_running_loop().create_connection(protocol, ip, port)
    _dialed.add(transport)
    return transport


def _disown_connections() -> None:
    """Let go of the parent's connections in a forked child, which would otherwise hide the parent's death.

    The descriptors stay taken, because the inherited sockets may yet close them.
    """
    for transport in _dialed:
        if not transport.is_closing():
            with open(os.devnull, "rb", buffering=0) as nothing:
                os.dup2(nothing.fileno(), transport.get_extra_info("socket").fileno(), inheritable=False)
    _dialed.clear()


at_fork(after_in_child=_disown_connections)


async def accept_on(
    address: str, protocol: Callable[[], asyncio.BaseProtocol]
) -> tuple[str, list[asyncio.Server]]:
    """Listen on host:port (port 0 picks a free one), and return the bound address and the asyncio servers.

    There is one server for each IP address of the host. Raises OSError if the address cannot be bound.
    """
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal():
        raise OSError(errno.EINVAL, f"cannot listen on {address}: it is not host:port")
    try:
        sockets = bound_sockets(host.strip("[]"), int(port))
    except OSError as error:
        raise OSError(error.errno, f"cannot listen on {address}: {error}") from None
    except OverflowError:
        raise OSError(errno.EINVAL, f"cannot listen on {address}: the port is invalid") from None
    loop = asyncio.get_running_loop()
    servers = [await loop.create_server(protocol, sock=each, backlog=BACKLOG) for each in sockets]
    return f"{host}:{sockets[0].getsockname()[1]}", servers


async def stop_accepting(servers: list[asyncio.Server]) -> None:
    """Close the servers. Afterwards, every accepted connection has had its `connection_made` called.

    asyncio sets a connection up during the two loop iterations after accepting it, and leaks the socket if
    the server is closed in between (CPython issue 109564).
    """
    loop = asyncio.get_running_loop()
    try:
        if isinstance(loop, asyncio.SelectorEventLoop):
            for listening in (each for server in servers for each in server.sockets):
                loop.remove_reader(listening.fileno())
            await asyncio.sleep(0)
            await asyncio.sleep(0)
    finally:
        for server in servers:
            server.close()


def bound_sockets(host: str, port: int) -> list[socket.socket]:
    """Return listening sockets for all of the host's addresses that exist on this machine.

    They share one port (0 picks a free one). A wildcard host covers both IPv4 and IPv6. Raises OSError.
    """
    if host in _WILDCARDS and socket.has_dualstack_ipv6():
        return [socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)]
    sockets: list[socket.socket] = []
    absent: OSError | None = None
    for family, _, _, _, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
        try:
            sockets.append(socket.create_server((str(address[0]), port), family=family))
        except OSError as error:
            if error.errno != errno.EADDRNOTAVAIL:
                for each in sockets:
                    each.close()
                raise
            absent = error  # the name may resolve to an address family that this machine lacks
        else:
            port = sockets[0].getsockname()[1]
    if not sockets and absent is not None:
        raise absent
    return sockets
