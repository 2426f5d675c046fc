"""Faults that hit only part of what goes between two hosts, as firewalls and bad cables do."""

from __future__ import annotations

import random
from dataclasses import dataclass
from typing import NamedTuple

CALLS, RECORDS, KAFKA = "calls", "records", "kafka"
"""The ports of a server."""
PACKET_BYTES = 1_400
RETRANSMISSION_S = 0.2
TAIL_PACKETS = 4
"""The loss of one of a message's last packets waits for a timeout. Earlier ones are repeated at once."""


class Path(NamedTuple):
    """One direction of a connection that `client` opened at `opened_at`."""

    source: str
    target: str
    client: str
    port: str
    opened_at: float


@dataclass(eq=False)
class Filter:
    """Drops the packets from `source` to `target` that meet all the conditions. What was sent waits."""

    source: str
    target: str
    port: str = ""
    """Only on the connections that `source` has opened to this port."""
    over_bytes: int = -1
    """Only those of messages that are larger."""
    opened_after: float = -1.0
    opened_before: float = float("inf")
    odds: float = 1.0
    """Below 1, a packet gets through once it has been repeated often enough."""

    def matches(self, path: Path, size: int) -> bool:
        if (path.source, path.target) != (self.source, self.target) or size <= self.over_bytes:
            return False
        is_port = not self.port or (path.client, path.port) == (self.source, self.port)
        return is_port and self.opened_after <= path.opened_at < self.opened_before

    def delay_s(self, size: int, rng: random.Random) -> float:
        """How long TCP takes to make up for the packets that a message loses."""
        delay_s = 0.0
        for _ in range(min(size // PACKET_BYTES + 1, TAIL_PACKETS)):
            timeout_s = RETRANSMISSION_S
            while rng.random() < self.odds:
                delay_s, timeout_s = delay_s + timeout_s, 2 * timeout_s
        return delay_s
