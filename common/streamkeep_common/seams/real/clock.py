"""Implements the clock interface with the operating system's clocks."""

from __future__ import annotations

import asyncio
import time

from streamkeep_common.frozen_clocks import real_monotonic, real_time


class RealClock:
    """The system clock.

    A test that freezes the time stops only `now_ms`.
    """

    monotonic = staticmethod(real_monotonic)  # It is unwrapped, as it is called per record.

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


def frozen_behind_s() -> float:
    """Return how far the time that libraries see is behind the real one."""
    return real_time() - time.time()  # noqa: TID251 - it measures the patch
