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
    clock_ms: int = 0
    """How much of `time` the clock has added during a silence. The next record takes it back."""

    @property
    def recorded(self) -> int:
        return self.time - self.clock_ms


class Frontier:
    """Combines the watermarks of several inputs into one event time, which is normally their minimum.

    An idle input is left out of the minimum, but only after it has repeatedly reported that it is idle. A
    single report could be outdated: the input may have received records since, or its sender may have died.
    """

    def __init__(self, inputs: Iterable[int]) -> None:
        self.time = NO_TIME
        """The step's event time, which never goes back."""
        self.follows_clock = True
        """If False, only the records and the step itself advance `time`."""
        self.recorded = NO_TIME
        """The time that the records alone have reached."""
        self.now = NO_TIME
        """That time, plus what the clock adds while the inputs are silent."""
        self._marks = dict.fromkeys(inputs, Watermark(NO_TIME))
        self._idle: set[int] = set()
        self._confirmed: set[int] = set()
        self._candidates: deque[tuple[int, int]] = deque()
        self._passed = NO_TIME
        """The time up to which the idle inputs have agreed to be left out."""

    def update(self, source: int, watermark: Watermark) -> Watermark | None:
        """Record the watermark of the input `source`, and return the combined watermark of all inputs.

        Return None while waiting for idle inputs to confirm that they are still idle.
        """
        before = self._marks.get(source, watermark)
        self._marks[source] = watermark
        if (before.idle and not watermark.idle) or (before.clock_ms and watermark.time < before.time):
            self._confirmed.clear()
            self._candidates.clear()
            self._passed = NO_TIME
        (self._idle.add if watermark.idle else self._idle.discard)(source)
        is_awaited = watermark.idle and not self._confirm(source)
        marks, is_idle = self._marks.values(), len(self._idle) == len(self._marks)
        self.recorded = max(self.recorded, min(each.recorded for each in marks))
        # When one input resumes, the others' backlogs may be just behind, so their clocks no longer count.
        slowest = min(each.recorded if each.idle and not is_idle else each.time for each in marks)
        self.now = max(self.recorded, self._passed, slowest)
        self.time = max(self.time, self.now if self.follows_clock else self.recorded)
        return None if is_awaited else Watermark(self.now, is_idle, self.now - self.recorded)

    def behind(self, lead_ms: int) -> list[int]:
        """Return the inputs whose time is at least `lead_ms` before that of another."""
        newest = max((each.time for each in self._marks.values()), default=NO_TIME)
        return [it for it, each in self._marks.items() if max(each.time, NO_TIME) + lead_ms <= newest]

    def _confirm(self, source: int) -> bool:
        """Note that an input is still idle. Return True if that ends a round, in which all of them were."""
        self._confirmed.add(source)
        if self._confirmed != self._idle:
            return False
        self._confirmed.clear()
        active = [each for each in self._marks.values() if not each.idle]
        pick, marks = (min, active) if active else (max, list(self._marks.values()))
        self._candidates.append((pick(each.time for each in marks), pick(each.recorded for each in marks)))
        if len(self._candidates) > _ROUNDS:
            self._passed, recorded = self._candidates.popleft()
            self.recorded = max(self.recorded, recorded)
        return True
