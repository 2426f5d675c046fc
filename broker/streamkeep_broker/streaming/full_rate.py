"""Measures a bulk producer's rate while it is not held back, so that holding it back costs only part of it.

A busy event loop does not show whose work fills it. If that is other work, a stream's data may be waiting for
a disk or a round trip instead of queuing, and less of it would only lower the rate. This module performs no
I/O.
"""

from __future__ import annotations

import math
from collections import deque

KEPT_SHARE = 0.8
"""The share of its full rate that a stream keeps."""
PERIOD_S = 0.2
PERIOD_LATENCIES = 4
"""A period ends once requests have been in flight for both PERIOD_S and this many times their latency."""
FREE_PERIODS = 2
"""The full rate is the best of this many free periods in a row, so that one stall does not pass for it."""
USEFUL_SHARE = 0.7
"""Holding a stream back is useful if that cuts its latency to this share."""
VALID_S = 60.0
"""How long a full rate is trusted. Small writes wait longer while it is measured again."""


class FullRate:
    """One stream's full rate. Unless holding the stream back is useful, it is freed and measured again."""

    def __init__(self) -> None:
        self.needed_bytes = math.inf
        """What the stream needs in flight for KEPT_SHARE of its full rate, at its present latency."""
        self._bytes_per_s = 0.0
        """The full rate, or 0 while it is unknown."""
        self._free_latency_s = 0.0
        self._free_periods: deque[tuple[float, float]] = deque(maxlen=FREE_PERIODS)
        self._valid_until_s = self._answered_at_s = -math.inf
        self._begin_period()

    def held_back(self) -> None:
        """Note that the stream has had to wait, so that this period is not a free one."""
        self._is_free = False

    def answered(self, now_s: float, oldest_s: float, size_bytes: int, latency_s: float) -> None:
        """Count answered requests with this mean latency. The first of them arrived at `oldest_s`."""
        self._active_s += now_s - max(oldest_s, self._answered_at_s)
        self._answered_at_s = now_s
        self._bytes += size_bytes
        self._byte_seconds += size_bytes * latency_s
        if self._active_s >= max(PERIOD_S, PERIOD_LATENCIES * self._byte_seconds / self._bytes):
            self._end_period(now_s)
        self.needed_bytes = KEPT_SHARE * self._bytes_per_s * latency_s if self._bytes_per_s else math.inf

    def _begin_period(self) -> None:
        self._is_free = True
        self._bytes = 0
        self._active_s = self._byte_seconds = 0.0

    def _end_period(self, now_s: float) -> None:
        latency_s, free = self._byte_seconds / self._bytes, self._free_periods
        if self._is_free:
            free.append((self._bytes / self._active_s, latency_s))
            if len(free) == FREE_PERIODS:
                self._bytes_per_s, self._free_latency_s = max(free)
                self._valid_until_s = now_s + VALID_S
        else:
            # In the first period after the measurement, a queue would still be draining.
            is_useful = len(free) == FREE_PERIODS or latency_s <= USEFUL_SHARE * self._free_latency_s
            if not is_useful or now_s >= self._valid_until_s:
                self._bytes_per_s = 0.0
            free.clear()
        self._begin_period()
