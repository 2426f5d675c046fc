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
WAIT_S = 0.2
STUTTER_S, STUTTER_WITHIN_S = 4.0, 10.0
"""A disk stutters if separate spells of flushes that take WAIT_S or more have lately added up to this."""


class Recent(NamedTuple):
    """The median and the last of the recent flushes, and the time since one ran."""

    median_s: float
    latest_s: float
    idle_s: float


class _Wait(NamedTuple):
    """A time in which a slow flush ran and none ended. Waits with no quick flush between share a `spell`."""

    ended_s: float
    length_s: float
    spell: int


class FlushTimes:
    """The durations of the latest flushes. `usual_s` is the lowest median that `recent` has returned."""

    def __init__(self) -> None:
        self.usual_s = math.inf
        self._flushes: deque[tuple[float, float]] = deque(maxlen=FLUSHES)
        self._waits: deque[_Wait] = deque(maxlen=round(STUTTER_WITHIN_S / WAIT_S))
        self._spell = 0

    @property
    def longest_s(self) -> float:
        """The longest of the last few flushes that have ended, however long ago."""
        return max((took_s for _, took_s in self._flushes), default=0.0)

    def add(self, took_s: float, now_s: float) -> None:
        """Record a flush that has just ended."""
        if took_s < WAIT_S:
            self._spell += 1
        elif self._flushes and (waited_s := min(took_s, now_s - self._flushes[-1][0])) >= WAIT_S:
            self._waits.append(_Wait(now_s, waited_s, self._spell))
        self._flushes.append((now_s, took_s))

    def recent(self, now_s: float, *, running_s: float) -> Recent | None:
        """Summarize the recent flushes, if there are any. `running_s` is the age of a running one, or 0."""
        times_s = [took_s for ended_s, took_s in self._flushes if now_s - ended_s < REMEMBERED_S]
        if not times_s:
            return None
        self.usual_s = min(self.usual_s, median_low(times_s))
        if running_s >= max(SLOW_S, times_s[-1]):
            times_s = [*times_s, running_s][-FLUSHES:]
        median_s = max(median_low(times_s), self._stutter_s(now_s))
        return Recent(median_s, times_s[-1], 0.0 if running_s else now_s - self._flushes[-1][0])

    def _stutter_s(self, now_s: float) -> float:
        """Return the median wait if the disk stutters, or 0. Its many quick flushes would hide the rest."""
        waits = [each for each in self._waits if now_s - each.ended_s < STUTTER_WITHIN_S]
        lengths_s = [each.length_s for each in waits]
        stutters = sum(lengths_s) >= STUTTER_S and waits[0].spell != waits[-1].spell
        return median_low(lengths_s) if stutters else 0.0
