"""Times a series of flushes, to notice a disk that is slow or has stalled."""

from __future__ import annotations

import asyncio
from typing import Protocol

from streamkeep_common.seams.running_time import RunningTimer

# Within this limit, a flush that took t seconds affects `FlushTimer.delay_s` for 3t seconds.
REMEMBERED_S = 10.0
"""The longest time for which one slow flush raises the estimate of how long flushes take."""


class TimeObserver(Protocol):
    """Is told how long flushes take."""

    def flush_is_late(self) -> None:
        """Called when a flush is still running after `stall_ms`."""
        ...

    def flush_answered(self) -> None:
        """Called when the stalled flush completes."""
        ...

    def flush_took(self, seconds: float) -> None:
        """Called after each successful flush."""
        ...


class FlushTimer:
    """Times flushes that run one at a time."""

    def __init__(self, observer: TimeObserver, *, stall_ms: int) -> None:
        self._observer = observer
        self._stall_s = stall_ms / 1000
        self._loop = asyncio.get_running_loop()
        self._began_at = self._longest_s = self._longest_until = 0.0
        self._is_running = self._is_late = False
        self._alarm = RunningTimer(self._stall_s, self._report_late)
        self._alarm.pause()

    @property
    def delay_s(self) -> float:
        """An estimate of how long a flush currently takes, in seconds.

        It is the duration of the slowest recent flush, or the age of the running flush if that is greater.
        """
        now_s = self._loop.time()
        recent_s = self._longest_s if now_s < self._longest_until else 0.0
        return max(recent_s, now_s - self._began_at) if self._is_running else recent_s

    @property
    def running_s(self) -> float:
        """The age of the running flush, or 0 if none is running."""
        return self._loop.time() - self._began_at if self._is_running else 0.0

    def begin(self) -> None:
        """Record that a flush has begun."""
        self._began_at, self._is_running = self._loop.time(), True
        self._alarm.restart(self._stall_s)

    def end(self) -> None:
        """Record that the flush has succeeded."""
        self.abandon()
        now_s = self._loop.time()
        took_s = now_s - self._began_at
        until_s = now_s + min(3 * took_s, REMEMBERED_S)
        # Also if it is remembered for longer, or the estimate would fall to 0 in a series of slow flushes.
        if took_s >= self._longest_s or until_s >= self._longest_until:
            self._longest_s, self._longest_until = took_s, until_s
        self._observer.flush_took(took_s)
        if self._is_late:
            self._is_late = False
            self._observer.flush_answered()

    def abandon(self) -> None:
        """Stop timing the flush, without reporting anything."""
        self._is_running = False
        self._alarm.pause()

    def _report_late(self) -> None:
        # The alarm rings again if a late flush is timed anew, but only one `flush_answered` will follow.
        if not self._is_late:
            self._is_late = True
            self._observer.flush_is_late()
