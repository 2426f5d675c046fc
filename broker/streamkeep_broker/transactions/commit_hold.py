"""Pauses a broker's transaction commits while a consistent snapshot of offsets (a restore point) is taken."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Generic, TypeVar

from streamkeep_common.seams import Clock

MIN_INTERVAL_S = 0.5
"""The shortest time from the start of one pause of transaction commits to the start of the next."""
# Beyond this number, the oldest call is forgotten, because a caller that has crashed never calls `release`.
MAX_UNRELEASED = 100
"""The most calls of `CommitHold.acquire` that are remembered while their `release` is outstanding."""

T = TypeVar("T")


class CommitHold(Generic[T]):
    """Pauses transaction commits for a bounded time, so that callers can read a consistent set of offsets.

    Such a pause is a *hold*. A caller starts or joins one with `acquire`, reads the offsets, and calls
    `release`, which tells it whether any transaction committed in between. When the time is up, commits
    resume without waiting for the callers. A slow caller's offsets are still consistent if nothing actually
    committed.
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
        """Whether transaction commits are paused now."""
        return bool(self._holders) and self._clock.monotonic() < self._ends_s

    async def acquire(self, hold_s: float, get_scope: Callable[[], T]) -> tuple[int, T]:
        """Pause transaction commits for up to `hold_s`, or join the pause that is already in effect.

        `get_scope` is called as the pause begins, to note which transactions this broker coordinates at that
        moment. Returns an id to pass to `release`, and the result of `get_scope`. The call waits if the
        previous pause began too recently, so that commits can run most of the time.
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
        """End one caller's pause of transaction commits. Commits resume once no caller needs the pause.

        Returns the value that `acquire` returned along with `hold_id`. Returns None if the id is unknown, or
        if a transaction has committed since then because the pause timed out.
        """
        self._holders.discard(hold_id)
        if not self._holders:
            self._released.set()
        return self._valid.pop(hold_id, None)

    async def wait(self) -> None:
        """Wait until all callers of `acquire` have released the current pause, or the pause times out."""
        with suppress(TimeoutError):
            async with asyncio.timeout(max(self._ends_s - self._clock.monotonic(), 0.001)):
                await self._released.wait()

    def commit_decided(self) -> None:
        """Record that a transaction has committed, so that `release` returns None for all earlier pauses."""
        self._valid.clear()
