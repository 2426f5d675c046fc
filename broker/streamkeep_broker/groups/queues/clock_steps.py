"""Keeps a clock that is ahead for a while from lengthening a queue's waits. This module performs no I/O.

A wait that is set while the host's clock seems ahead has two ends. The later one, by that clock, applies
for now. The earlier one is stored, and so applies on the next host, and here once the clock is set back.
"""

from __future__ import annotations

from streamkeep_broker.groups.queues.state import ROWS_PER_STEP, QueueState, Range

MIN_STEP_MS = 1_000
"""Clocks that differ by less count as equal."""


class ClockSteps:
    """Notices that the host's clock was set back, and then gives the waits their stored ends."""

    def __init__(self, state: QueueState) -> None:
        self._uncorrected: list[Range] = []
        self._state = state
        self._last_ms = 0

    def observe(self, now_ms: int) -> bool:
        """Correct some waits. Returns whether the clock has just been set back, or any needed correcting."""
        is_set_back, self._last_ms = now_ms <= self._last_ms - MIN_STEP_MS, now_ms
        if is_set_back:
            self._uncorrected = [each for each in self._state if each.stored_ms]
        elif not self._uncorrected:
            return False
        for noted in self._uncorrected[-ROWS_PER_STEP:]:
            for each in self._state.between(noted.partition, noted.start, noted.end):
                self._state.put(each.as_stored())
        del self._uncorrected[-ROWS_PER_STEP:]
        return True
