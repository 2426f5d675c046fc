"""Delays a broker's commit decisions while restore points are being taken."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Generic, TypeVar

from streamkeep_common.seams import Clock

MIN_INTERVAL_S = 0.5
"""The shortest time between the beginnings of two holds."""
MAX_UNRELEASED = 100
"""The most hold ids that are remembered. A caller that fails never releases its id."""

T = TypeVar("T")


class CommitHold(Generic[T]):
    """Delays transaction commits for a bounded time, so that a restore point can read consistent offsets.

    Several callers can share one hold, and each gets its own id. When the time is up, commits go ahead
    without waiting for the callers. An id stays valid until a commit is actually decided, so a slow caller
    succeeds on a broker that has nothing to commit.
    """

    def __init__(self, clock: Clock, first_id: int) -> None:
        self._clock = clock
        self._next_id = first_id
        self._holders: set[int] = set()
        self._valid: dict[int, T] = {}
        self._ends_s = self._next_begins_s = float("-inf")
        self._released = asyncio.Event()

    @property
    def is_active(self) -> bool:
        """Whether a commit decision must wait now."""
        return bool(self._holders) and self._clock.monotonic() < self._ends_s

    async def acquire(self, hold_s: float, get_scope: Callable[[], T]) -> tuple[int, T]:
        """Begin a hold or join the current one. Returns an id for `release`, and the hold's scope.

        The call waits if the previous hold began too recently, so that commits can run most of the time.
        `get_scope` is called when the hold begins, and returns what the hold covers.
        """
        while not self.is_active and (wait_s := self._next_begins_s - self._clock.monotonic()) > 0:
            await self._clock.sleep(max(wait_s, 0.001))
        scope = get_scope()
        if not self.is_active:
            now_s = self._clock.monotonic()
            self._ends_s, self._next_begins_s = now_s + hold_s, now_s + max(MIN_INTERVAL_S, 2 * hold_s)
            self._holders.clear()
            self._released.clear()
        self._next_id += 1
        self._holders.add(self._next_id)
        self._valid[self._next_id] = scope
        if len(self._valid) > MAX_UNRELEASED:
            self.release(next(iter(self._valid)))
        return self._next_id, scope

    def release(self, hold_id: int) -> T | None:
        """End one caller's part in a hold. Returns its scope, or None if a commit was decided meanwhile."""
        self._holders.discard(hold_id)
        if not self._holders:
            self._released.set()
        return self._valid.pop(hold_id, None)

    async def wait(self) -> None:
        """Wait until the current hold is released or its time is up."""
        with suppress(TimeoutError):
            async with asyncio.timeout(max(self._ends_s - self._clock.monotonic(), 0.001)):
                await self._released.wait()

    def commit_decided(self) -> None:
        """Invalidate all holds that have not been released, because a transaction was committed."""
        self._valid.clear()
