"""Loopback ports for servers whose address must be known before they listen, or must survive a restart.

A port that the kernel chose for port 0 is safe only while its socket stays open. Once it is closed, any
outgoing connection or other listener can be given that port. The ports reserved here lie below the kernel's
ephemeral range, and no two running test processes are given the same one.
"""

from __future__ import annotations

import errno
import random
import socket
import threading
from collections.abc import Iterator

HOST = "127.0.0.1"
PORTS = range(2_000, 7_000)
"""Also below Streamkeep's default ports and the ports that `streamctl dev --port-base 0` picks."""
BLOCK_SIZE = 25
_REFUSED_BY_BROWSERS = {2049, 3659, 4045, 4190, 5060, 5061, 6000, 6566, *range(6665, 6670), 6679, 6697}


def reserve_port() -> int:
    """Return a free port that belongs to this process until it exits."""
    with _reserving:
        port = next(_ports, None)
    if port is None:
        raise OSError(errno.EADDRINUSE, f"all ports from {PORTS[0]} to {PORTS[-1]} are reserved or in use")
    return port


def reserve_address() -> str:
    """Return a reserved port as host:port."""
    return f"{HOST}:{reserve_port()}"


def _unreserved_ports() -> Iterator[int]:
    """Lock one block of ports after another, and yield the ports that no other program uses.

    The lock is an abstract Unix socket. Like a port, it belongs to the network namespace, and the kernel
    releases it however the process ends. Blocks are tried in random order, so that a port is rarely reused
    right after its last owner exited.
    """
    blocks = PORTS[::BLOCK_SIZE]
    for first in random.SystemRandom().sample(blocks, len(blocks)):
        with socket.socket(socket.AF_UNIX) as lock:
            if not _try_bind(lock, f"\0streamkeep-test-ports-{first}"):
                continue
            lock.detach()  # The descriptor stays open for the life of the process.
        yield from filter(_is_free, range(first, first + BLOCK_SIZE))


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        return port not in _REFUSED_BY_BROWSERS and _try_bind(probe, (HOST, port))


def _try_bind(unbound: socket.socket, address: str | tuple[str, int]) -> bool:
    try:
        unbound.bind(address)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        return False
    return True


_ports = _unreserved_ports()
_reserving = threading.Lock()
