"""Addresses and socket options that asyncio leaves to its users and gRPC handles itself."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from ipaddress import ip_address
from typing import Any, Final

DEAD_AFTER_MS: Final = 10_000
"""How long the other side may leave unanswered what was sent."""
BACKLOG: Final = 1_024
"""So many may connect at one moment: after a failover all clients do."""

_WILDCARDS: Final = {"0.0.0.0", "::"}  # noqa: S104 (an operator's choice, compared with)
_OPTIONS: Final = {
    "TCP_USER_TIMEOUT": DEAD_AFTER_MS,
    "TCP_KEEPIDLE": 5,
    "TCP_KEEPINTVL": 2,
    "TCP_KEEPCNT": 3,
}


def notice_dead_peer(connection: Any) -> None:
    """Have the system break a connection whose other side has vanished or is stopped: by itself it takes
    15 minutes, or for ever if nothing is to be sent. Options that this system does not know are left out."""
    with suppress(OSError):  # some systems refuse where the other side has hung up already, which is noticed
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _OPTIONS.items():
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def extend_user_timeout(connection: Any, unread_s: float) -> None:
    """The peer is alive, but has read nothing for `unread_s`, which to the system is the same as no answer:
    extend its timeout, so that it breaks the connection DEAD_AFTER_MS from now at the earliest."""
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        timeout_ms = DEAD_AFTER_MS + int(1_000 * unread_s)
        with suppress(OSError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)


def hang_up(connection: Any) -> None:
    """End the connection. Closing does not if this process was forked since: the child holds the socket,
    too."""
    # uvloop's transports show a socket that cannot do this. An error says that the other side has hung up.
    with suppress(OSError), socket.socket(fileno=os.dup(connection.fileno())) as same:
        same.shutdown(socket.SHUT_RDWR)


async def resolve(host: str) -> list[str]:
    """The addresses of a host. Raises OSError.

    An IP address is not looked up: that takes a thread of the loop's executor, and all of them may be waiting
    for the caller.
    """
    try:
        return [str(ip_address(host))]
    except ValueError:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
        return [str(sockaddr[0]) for *_, sockaddr in found]


async def accept_on(
    address: str, protocol: Callable[[], asyncio.BaseProtocol]
) -> tuple[str, list[asyncio.Server]]:
    """Listen on host:port (port 0 = any). Returns the bound address, and the servers. Raises OSError."""
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal():
        raise OSError(errno.EINVAL, f"cannot listen on {address}: it is not host:port")
    try:
        sockets = bound_sockets(host.strip("[]"), int(port))
    except OSError as error:
        raise OSError(error.errno, f"cannot listen on {address}: {error}") from None
    except OverflowError:
        raise OSError(errno.EINVAL, f"cannot listen on {address}: no such port") from None
    loop = asyncio.get_running_loop()
    servers = [await loop.create_server(protocol, sock=each, backlog=BACKLOG) for each in sockets]
    return f"{host}:{sockets[0].getsockname()[1]}", servers


async def stop_accepting(servers: list[asyncio.Server]) -> None:
    """Close them. Afterwards the protocol of every accepted connection has had its `connection_made`.

    asyncio sets a connection up in the two passes of the loop after it was accepted, and leaves its socket
    open if the server is closed in between (CPython issue 109564).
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
    """Listening sockets on all addresses of the host that this machine has, on one port (0 = any).

    A wildcard is both families. Raises OSError.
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
            absent = error  # a name may have an address of a family that this machine does not speak
        else:
            port = sockets[0].getsockname()[1]
    if not sockets and absent is not None:
        raise absent
    return sockets
