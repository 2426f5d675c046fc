"""Schedules the producer's checks for expired batches."""

from __future__ import annotations

from collections.abc import AsyncIterator

from streamkeep_common.seams.clock import Clock

SWEEPS_PER_TIMEOUT = 50
MAX_INTERVAL_S = 0.5
STANDSTILL_S = 0.5
"""If the check for expired batches wakes this late, it is postponed once. The process was probably suspended,
and needs time to read waiting responses.
"""


async def sweeps(clock: Clock, timeout_s: float) -> AsyncIterator[float]:
    """Yield the monotonic time, in seconds, whenever the producer should check for batches that have reached
    the delivery timeout.

    The first check after the process was stalled is skipped, because acknowledgements may be waiting unread.
    """
    interval_s = min(MAX_INTERVAL_S, timeout_s / SWEEPS_PER_TIMEOUT)
    now_s, stood_still = clock.monotonic(), False
    while True:
        began_s = now_s
        await clock.sleep(max(interval_s, STANDSTILL_S) if stood_still else interval_s)
        now_s = clock.monotonic()
        # Being late twice in a row is not a stall but a slow event loop, which has had a chance to read
        # responses.
        stood_still = not stood_still and now_s - began_s >= interval_s + STANDSTILL_S
        if not stood_still:
            yield now_s
