"""Bounds the number of connections that have not authenticated yet. This module performs no I/O."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Generic, TypeVar

C = TypeVar("C")


class PendingConnections(Generic[C]):
    """Limits the number of connections that have not authenticated yet.

    At the limit, it evicts the oldest connection of the host with the most connections. Rejecting new
    connections instead would let one host lock everyone out. `room` returns a lower limit while the server is
    short of file descriptors.
    """

    def __init__(self, limit: int, room: Callable[[], float] = lambda: math.inf) -> None:
        self._limit = limit
        self._room = room
        self._hosts: dict[C, str] = {}
        self._by_host: dict[str, dict[C, None]] = {}

    def __len__(self) -> int:
        return len(self._hosts)

    def add(self, connection: C, host: str) -> C | None:
        """Track a new unauthenticated connection. If that exceeds the limit, return one to close."""
        self._hosts[connection] = host
        self._by_host.setdefault(host, {})[connection] = None
        if len(self._hosts) <= min(self._limit, self._room()):
            return None
        busiest = max(self._by_host.values(), key=len)
        oldest = next(iter(busiest))
        self.discard(oldest)
        return oldest

    def discard(self, connection: C) -> None:
        host = self._hosts.pop(connection, None)
        if host is not None:
            del self._by_host[host][connection]
            if not self._by_host[host]:
                del self._by_host[host]
