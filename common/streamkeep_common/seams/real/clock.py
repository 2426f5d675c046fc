"""Implements the clock interface with the operating system's clocks."""

from __future__ import annotations

import asyncio
import time

from streamkeep_common.frozen_clocks import real_monotonic


class RealClock:
    """The system clock.

    A test that freezes the time stops only `now_ms`.
    """

    monotonic = staticmethod(real_monotonic)  # It is unwrapped, as it is called per record.

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
