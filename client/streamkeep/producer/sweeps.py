"""Schedules the producer's checks for expired batches."""

from __future__ import annotations

from streamkeep_common.seams.clock import Clock

SWEEPS_PER_TIMEOUT = 50
MAX_INTERVAL_S = 0.5
STANDSTILL_S = 0.5
"""If the check for expired batches wakes this late, it is postponed once. The process was probably suspended,
and needs time to read waiting responses.
"""


class Sweeps:
    """Says when the producer should check for batches that have reached the delivery timeout.

    It is no asynchronous generator, because a loop that is ending must start none; see `loop_end`.
    """

    def __init__(self, clock: Clock, timeout_s: float) -> None:
        self._clock = clock
        self._interval_s = min(MAX_INTERVAL_S, timeout_s / SWEEPS_PER_TIMEOUT)

    async def next(self) -> float:
        """Wait for the next check, and return the monotonic time in seconds.

        The first check after the process was stalled is postponed, because acknowledgements may be waiting
        unread. Being late twice in a row is not a stall but a slow event loop, which has had a chance to read
        responses.
        """
        began_s = self._clock.monotonic()
        await self._clock.sleep(self._interval_s)
        if self._clock.monotonic() - began_s >= self._interval_s + STANDSTILL_S:
            await self._clock.sleep(max(self._interval_s, STANDSTILL_S))
        return self._clock.monotonic()
