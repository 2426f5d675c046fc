"""Remembers how long a file system's recent flushes took, and how long they take when it is well.

This module performs no I/O.
"""

from __future__ import annotations

import math
from collections import deque
from statistics import median_low
from typing import NamedTuple

FLUSHES = 5
REMEMBERED_S = 30.0
SLOW_S = 0.1
"""A flush that has run for this long counts before it has ended."""


class Recent(NamedTuple):
    """The median and the last of the recent flushes, and the time since one ran."""

    median_s: float
    latest_s: float
    idle_s: float


class FlushTimes:
    """The durations of the latest flushes. `usual_s` is the lowest median that `recent` has returned."""

    def __init__(self) -> None:
        self.usual_s = math.inf
        self._flushes: deque[tuple[float, float]] = deque(maxlen=FLUSHES)

    def add(self, took_s: float, now_s: float) -> None:
        """Record a flush that has just ended."""
        self._flushes.append((now_s, took_s))

    def recent(self, now_s: float, *, running_s: float) -> Recent | None:
        """Summarize the recent flushes, if there are any. `running_s` is the age of a running one, or 0."""
        times_s = [took_s for ended_s, took_s in self._flushes if now_s - ended_s < REMEMBERED_S]
        if not times_s:
            return None
        self.usual_s = min(self.usual_s, median_low(times_s))
        if running_s >= max(SLOW_S, times_s[-1]):
            times_s = [*times_s, running_s][-FLUSHES:]
        return Recent(median_low(times_s), times_s[-1], 0.0 if running_s else now_s - self._flushes[-1][0])
