"""Tells a worker that is cut off from one that has only been busy. This module performs no I/O."""

from __future__ import annotations

from math import inf

from streamkeep_common.queues import CONFIRMATION_LASTS_S


class UnconfirmedTime:
    """The time for which a worker's event loop has run since its queue's host last answered a heartbeat.

    A blocked loop sends no heartbeats, so that time says nothing about the host, and does not count.
    """

    def __init__(self, interval_s: float) -> None:
        self._interval_s = interval_s
        self._acknowledged_s = self._checked_s = -inf
        self._length_s = 0.0

    def advance(self, acknowledged_s: float, now_s: float) -> bool:
        """Call this at each interval. Returns whether the last answer will have run out by the next call."""
        if acknowledged_s != self._acknowledged_s:
            self._acknowledged_s, self._length_s = acknowledged_s, 0.0
        self._length_s += min(now_s - self._checked_s, 2 * self._interval_s)
        self._checked_s = now_s
        return self._length_s + self._interval_s >= CONFIRMATION_LASTS_S
