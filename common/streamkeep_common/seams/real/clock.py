"""Implements the clock interface with the operating system's clocks."""

from __future__ import annotations

import asyncio
import time


class RealClock:
    """The system clock.

    `monotonic` is also the time source of asyncio's loop, so deadlines and timers agree.
    """

    monotonic = staticmethod(time.monotonic)  # noqa: TID251 - unwrapped, as it is called per record

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
