"""Calculates how many jobs, and how many bytes, a queue's worker asks for. This module performs no I/O."""

from __future__ import annotations

from collections import deque

from streamkeep_common.limits import MIB
from streamkeep_common.queues import MAX_HELD

MAX_PREFETCH = 5_000
MAX_UNSTARTED_BYTES = 32 * MIB
"""The limit on the decoded size of the jobs that are on their way to a worker, or wait there to start."""
YIELD_S = 0.005
"""How often to yield to the event loop between jobs, so that outcomes and heartbeats are sent even if the
handlers never await anything.
"""


class Demand:
    """Calculates how many jobs a worker asks the broker for.

    It asks for one job per handler, plus as many as the handlers finish in two round trips to the broker.
    Fast handlers are thus never idle, and slow ones prefetch nothing. While it gets jobs that are not due, it
    asks for twice as many more, so that a long run of them does not take a round trip each.
    """

    def __init__(self, now_s: float) -> None:
        self.awaited = 0
        """The number of jobs that calls of `take` are waiting for."""
        self.finished = 0
        """The number of jobs that have finished since the last measurement."""
        self.record_bytes = 1
        self._base = self._prefetch = self._extra = 0
        self._arrived_s = now_s
        self._prefetches = False
        self._measured_s = now_s

    @property
    def capacity(self) -> int:
        ahead = min(self._prefetch + self._extra, MAX_UNSTARTED_BYTES // self.record_bytes)
        return min(self._base + ahead, MAX_HELD) if self._base else 0

    def begin_arrivals(self, now_s: float) -> None:
        """Note that a response has brought jobs. Only the latest response counts for `note_not_due`."""
        self._extra, self._arrived_s = 0, now_s

    def note_not_due(self, count: int) -> None:
        self._extra = min(self._extra + 2 * count, MAX_PREFETCH)

    def forget_arrivals(self, before_s: float) -> None:
        if self._arrived_s < before_s:
            self._extra = 0

    def set(self, base: int, *, prefetches: bool) -> None:
        self._base, self._prefetch, self._prefetches = base, 0, prefetches

    def measure(self, round_trip_s: float, now_s: float) -> None:
        elapsed_s = now_s - self._measured_s
        if self._prefetches and elapsed_s >= round_trip_s and elapsed_s > 0:
            ahead_s = 2 * (round_trip_s + YIELD_S)  # An outcome can wait for YIELD_S before it is sent.
            self._prefetch = min(int(self.finished * ahead_s / elapsed_s), MAX_PREFETCH)
            self.finished, self._measured_s = 0, now_s

    def shrink(self, started: int) -> None:
        """Lower the number of jobs requested from the broker by dropping the prefetch, because some jobs have
        waited too long for a handler. `started` is the number of jobs in progress.
        """
        self._prefetch = 0
        if not self._prefetches:
            self._base = started + self.awaited


class ByteWindow:
    """Limits the decoded size of the jobs that have not started. Jobs start in the order of their arrival."""

    def __init__(self, max_bytes: int | None = None) -> None:
        self.max_bytes = max_bytes or MAX_UNSTARTED_BYTES
        self.received_bytes = 0
        """The size of all leases on the current stream."""
        self._leases: deque[tuple[int, int]] = deque()
        self._count = self._size_bytes = 0

    def add(self, count: int, size_bytes: int) -> None:
        """Note that `count` jobs, which share `size_bytes`, have begun to wait."""
        self._leases.append((count, size_bytes))
        self._count += count
        self._size_bytes += size_bytes

    def waiting_bytes(self, unstarted: int) -> int:
        """Return the size of the leases that contain the last `unstarted` jobs."""
        while self._leases and self._count - self._leases[0][0] >= unstarted:
            count, size_bytes = self._leases.popleft()
            self._count -= count
            self._size_bytes -= size_bytes
        return self._size_bytes

    def limit(self, waiting_bytes: int) -> int:
        """Return the total size up to which the broker may send leases on the current stream."""
        return self.received_bytes + max(0, self.max_bytes - waiting_bytes)
