"""Limits what bulk producers have in flight while other clients send small writes.

A small write waits behind all the bulk data in flight, at each of its steps on each replica. No fixed limit
on that data would do, because a slow disk or a long round trip needs much of it for the full rate. The limit
therefore follows the event loop: it falls while the loop is busy, where more data only forms a queue, and
rises while the loop has time to spare. Other work can fill the loop too, so each stream also keeps what its
`FullRate` needs. This module performs no I/O.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable

from streamkeep_broker.streaming.full_rate import FullRate
from streamkeep_broker.streaming.turns import REMEMBERED_S, SMALL_BYTES
from streamkeep_common.limits import KIB, MIB
from streamkeep_common.seams import Clock

BUSY_SHARE = 0.8
"""How busy the event loop is kept."""
SAMPLE_S = 0.02
"""How often that share is measured."""
DOUBLING_SHARE = 0.2
"""A sample that is this far below BUSY_SHARE doubles the limit, and one that is as far above halves it."""
MIN_BYTES = 384 * KIB
"""The lowest limit. Less data delays a small write too little to be worth any of the bulk rate."""
MAX_BYTES = 32 * MIB
"""A limit that has grown to this size limits nothing."""


class BulkLimit:
    """A broker's limit on each stream's bulk data. `busy_s` returns for how long the loop has had work."""

    def __init__(self, clock: Clock, busy_s: Callable[[], float]) -> None:
        self.small_writer: InFlight | None = None
        """The stream that sent the latest small write."""
        self.small_write_at_s = -math.inf
        self._clock = clock
        self._busy_s = busy_s
        self._bytes: float = MAX_BYTES
        self._sample = clock.monotonic(), busy_s()

    def holds_back(self, stream: InFlight) -> bool:
        """Return whether the stream's next request should wait."""
        now_s = self._clock.monotonic()
        if stream is self.small_writer or now_s - self.small_write_at_s >= REMEMBERED_S:
            return False
        if now_s - self._sample[0] >= SAMPLE_S:
            self._adjust(now_s)
        return self._bytes < MAX_BYTES and stream.size_bytes >= self._bytes

    def _adjust(self, now_s: float) -> None:
        (began_s, was_busy_s), busy_s = self._sample, self._busy_s()
        self._sample = now_s, busy_s
        share = min(max((busy_s - was_busy_s) / (now_s - began_s), 0), 1)
        wanted_bytes = self._bytes * 2 ** ((BUSY_SHARE - share) / DOUBLING_SHARE)
        self._bytes = min(max(wanted_bytes, MIN_BYTES), MAX_BYTES)


class InFlight:
    """One stream's bulk data in flight.

    A request counts until it or a later one is answered. One that was overtaken is waiting for a slow or
    stuck partition, and is in nobody's way.
    """

    __slots__ = ("_bulk_at_s", "_full_rate", "_limit", "_requests", "size_bytes")

    def __init__(self, limit: BulkLimit) -> None:
        self.size_bytes = 0
        self._limit = limit
        self._full_rate = FullRate()
        self._requests: deque[tuple[float, int]] = deque()
        self._bulk_at_s = -math.inf

    def must_give_way(self) -> bool:
        """Return whether the stream's next request should wait, and note it if so."""
        is_over_limit = self.size_bytes >= MIN_BYTES and self._limit.holds_back(self)
        if not is_over_limit or self.size_bytes < self._full_rate.needed_bytes:
            return False
        self._full_rate.held_back()
        return True

    def appended(self, arrived_s: float, size_bytes: int) -> None:
        """Count a request. The odd small one of a bulk producer is no small write."""
        if size_bytes >= SMALL_BYTES:
            self._requests.append((arrived_s, size_bytes))
            self.size_bytes += size_bytes
            self._bulk_at_s = arrived_s
        elif arrived_s - self._bulk_at_s >= REMEMBERED_S:
            self._limit.small_writer, self._limit.small_write_at_s = self, arrived_s

    def answered(self, arrived_s: float, now_s: float) -> None:
        """Stop counting the request that arrived at this time, and all earlier ones."""
        requests = self._requests
        if requests and (oldest_s := requests[0][0]) <= arrived_s:
            size_bytes, byte_seconds = 0, 0.0
            while requests and requests[0][0] <= arrived_s:
                each_arrived_s, each_bytes = requests.popleft()
                size_bytes += each_bytes
                byte_seconds += each_bytes * (now_s - each_arrived_s)
            self.size_bytes -= size_bytes
            self._full_rate.answered(now_s, oldest_s, size_bytes, byte_seconds / size_bytes)
