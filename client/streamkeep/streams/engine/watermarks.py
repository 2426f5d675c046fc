"""Combines the watermarks of several inputs: the sides of a join or merge, or the writers of a repartition
topic."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from streamkeep.streams.times import NO_TIME

_ROUNDS = 2
"""How many times every idle input must confirm that it is idle before event time advances without it."""
# One confirmation is not enough, because it may have been sent before the other inputs advanced.


class Watermark(NamedTuple):
    """A notification that an input has reached the event time `time`. `idle` means that the input has had no
    records for a while. An idle input resends its watermark regularly.
    """

    time: int
    idle: bool = False


class Frontier:
    """Combines the watermarks of several inputs into one event time, which is normally their minimum.

    An idle input is left out of the minimum, but only after it has repeatedly reported that it is idle. A
    single report could be outdated: the input may have received records since, or its sender may have died.
    """

    def __init__(self, inputs: Iterable[int]) -> None:
        self.time = NO_TIME
        self._times = dict.fromkeys(inputs, NO_TIME)
        self._idle: set[int] = set()
        self._confirmed: set[int] = set()
        self._candidates: deque[int] = deque()

    def update(self, source: int, watermark: Watermark) -> Watermark | None:
        """Record the watermark of the input `source`, and return the combined watermark of all inputs.

        Return None while waiting for idle inputs to confirm that they are still idle.
        """
        self._times[source] = watermark.time
        self.time = max(self.time, min(self._times.values()))
        if not watermark.idle:
            if source in self._idle:
                self._idle.remove(source)
                self._confirmed.clear()
                self._candidates.clear()
            return Watermark(self.time)
        self._idle.add(source)
        self._confirmed.add(source)
        return self._end_round() if self._confirmed == self._idle else None

    def behind(self, lead_ms: int) -> list[int]:
        """Return the inputs whose time is at least `lead_ms` before that of another."""
        newest = max(self._times.values(), default=NO_TIME)
        return [source for source, time in self._times.items() if max(time, NO_TIME) + lead_ms <= newest]

    def _end_round(self) -> Watermark:
        self._confirmed.clear()
        active = [time for source, time in self._times.items() if source not in self._idle]
        self._candidates.append(min(active) if active else max(self._times.values()))
        if len(self._candidates) > _ROUNDS:
            self.time = max(self.time, self._candidates.popleft())
        return Watermark(self.time, idle=not active)
