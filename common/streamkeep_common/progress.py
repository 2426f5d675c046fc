"""Waits for work whose length grows with the data. Such work fails only when it stops advancing."""

from __future__ import annotations

import asyncio
import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from contextlib import asynccontextmanager
from typing import TypeVar

from streamkeep_common.retry import Backoff, RetryPolicy, is_retriable
from streamkeep_common.seams.clock import Clock

T = TypeVar("T")

OnProgress = Callable[[int, int], None]
"""Receives how much of the work is done, and its total. The total may change, and is 0 while unknown."""

_RETRY_PACE = RetryPolicy(first_wait_ms=20, max_wait_ms=500)


def ignore_progress(_done: int, _total: int, /) -> None:
    """The `OnProgress` of a caller that shows none."""


class ProgressDeadline:
    """A deadline that lies `timeout_s` after the last progress, or after its construction."""

    def __init__(self, timeout_s: float, clock: Clock) -> None:
        self.timeout_s = timeout_s
        self._clock = clock
        self._advanced_s = clock.monotonic()
        self._failing_since_s = math.inf
        self._furthest: dict[Hashable, float] = {}

    @property
    def left_s(self) -> float:
        return self._advanced_s + self.timeout_s - self._clock.monotonic()

    @property
    def has_passed(self) -> bool:
        return self.left_s < 0

    def advance(self) -> None:
        """Record progress, which renews the deadline and the time for retries."""
        self._advanced_s, self._failing_since_s = self._clock.monotonic(), math.inf

    def observe(self, item: Hashable, position: float) -> None:
        """Record progress if this item of the work is further than it ever was.

        An item that falls back, or that could not be measured, therefore hides no other item's progress, and
        one that keeps starting over does not hold off the deadline.
        """
        if position > self._furthest.get(item, -math.inf):
            self._furthest[item] = position
            self.advance()

    @asynccontextmanager
    async def enforced(self) -> AsyncIterator[None]:
        """Cancel the block and raise TimeoutError when the deadline passes, as `asyncio.timeout` does."""
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def check() -> None:
            nonlocal timer
            if self.has_passed:
                scope.reschedule(loop.time())
            else:
                timer = loop.call_later(self.left_s + 0.001, check)

        async with asyncio.timeout(None) as scope:
            timer = loop.call_later(self.left_s, check)
            try:
                yield
            finally:
                timer.cancel()

    async def retry(
        self,
        step: Callable[[], Awaitable[T]],
        rng: random.Random,
        retriable: Callable[[BaseException], bool] = is_retriable,
    ) -> T:
        """Call `step` until it succeeds. Its error is raised once it has kept failing for `timeout_s`,
        counted from the first failure after the last progress. `step` must time out its own requests.
        """
        backoff = Backoff(_RETRY_PACE, rng)
        while True:
            try:
                result = await step()
            except Exception as error:
                now_s, wait_s = self._clock.monotonic(), backoff.next_wait_s()
                self._failing_since_s = min(self._failing_since_s, now_s)
                if not retriable(error) or now_s + wait_s > self._failing_since_s + self.timeout_s:
                    raise
                await self._clock.sleep(wait_s)
            else:
                self.advance()
                return result
