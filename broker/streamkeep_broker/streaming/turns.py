"""Shares the event loop: appends and conversions run in turns, and other tasks run in the pauses between.

All work of one kind shares a turn, however many clients ask for it. The step that uses the turn up starts a
pause, and its task then goes behind those that were waiting.

A write takes several iterations of the loop from its socket to its response, so with short pauses it waits
for several turns. While small writes are arriving, bulk work therefore *gives way*: it ends its turns early,
and pauses for longer.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import TypeVar

from streamkeep_common.limits import KIB
from streamkeep_common.seams import Clock

T = TypeVar("T")

TURN_S = 0.01
"""The turn that all appends and conversions share."""
BULK_TURN_S = 0.002
"""The turn of each kind of bulk work, which also counts against `TURN_S`."""
SHORT_TURN_S = 0.00025
"""The turn of bulk work that gives way."""
PAUSE_ITERATIONS = 5
PAUSE_S = 0.001
PAUSE_TURNS = 2
"""Giving way ends after PAUSE_ITERATIONS, or with the iteration in which it has lasted both PAUSE_S and this
many times the turn before it. On a slow machine, one step outlasts the turn, and one iteration PAUSE_S."""
SMALL_BYTES = 4 * KIB
"""A write is small if its records take less than this."""
REMEMBERED_S = 1.0
"""How long after a small write bulk work still gives way."""
# The largest allowed compressed batch takes about 200 ms to append, and sending responses takes several event
# loop iterations. The pause after a long append delays that stream, and the slow appends of other streams.
LONG_S = 0.05
"""A step that takes at least this long is followed by an equal pause, so that responses can be sent."""


class Turns:
    """A broker's turns, one for each kind of work."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.shared = Turn(self, TURN_S)
        self.bulk_writes = Turn(self, BULK_TURN_S, within=self.shared)
        self.mirrors = Turn(self, BULK_TURN_S, within=self.shared)
        self.reads = Turn(self, BULK_TURN_S, within=self.shared)
        self._small_write_at_s = -math.inf

    def wrote(self, size_bytes: int) -> None:
        """Note a write, from a producer or from the partition's leader."""
        if size_bytes < SMALL_BYTES:
            self._small_write_at_s = self.clock.monotonic()

    @property
    def is_delaying(self) -> bool:
        """Whether producers must wait for a whole shared turn, or for as much of each other's turns."""
        return self.shared.is_paused or self.bulk_writes.waiting * BULK_TURN_S >= TURN_S

    @property
    def has_small_writes(self) -> bool:
        return self.clock.monotonic() - self._small_write_at_s < REMEMBERED_S


class Turn:
    """The time for which one kind of work may run before it pauses. It also uses up the turn `within`."""

    def __init__(self, turns: Turns, length_s: float, *, within: Turn | None = None) -> None:
        self.is_paused = False
        self.waiting = 0
        self._turns = turns
        self._clock = turns.clock
        self._length_s = length_s
        self._outer = within or self
        self._used_s = 0.0
        self._earned_s = 0.0
        self._resumed = asyncio.Event()

    @property
    def is_open(self) -> bool:
        """Whether a step may run now. A callback that has used the turn up leaves the pause to its task."""
        outer = self._outer
        return not (self.is_paused or outer.is_paused) and outer._used_s < outer._length_s

    async def run(self, step: Callable[[], T], *, gives_way: bool = False) -> tuple[T, float]:
        """Call `step` in this turn, and return its result and its duration in seconds."""
        while self.is_paused or self._outer.is_paused:
            self.waiting += 1
            try:
                await (self if self.is_paused else self._outer)._resumed.wait()
            finally:
                self.waiting -= 1
        began_s = self._clock.monotonic()
        result = step()
        took_s = self._clock.monotonic() - began_s
        if self.spend(took_s) or gives_way:
            await self.rest(took_s, gives_way=gives_way)
        return result, took_s

    def spend(self, took_s: float) -> bool:
        """Count a step that ran while the turn was open, and return whether its caller must `rest` now."""
        outer = self._outer
        self._used_s += took_s
        if outer is not self:
            outer._used_s += took_s
        return self._used_s >= self._length_s or outer._used_s >= outer._length_s

    async def rest(self, took_s: float, *, gives_way: bool = False) -> None:
        """Take the pauses that are due after a step of this duration."""
        outer = self._outer
        if outer._used_s >= outer._length_s and not outer.is_paused:
            await outer._pause(1)
        if gives_way and self._must_give_way():
            await self._give_way()
        elif outer is not self and self._used_s >= self._length_s and self._may_pause():
            await self._pause(1)
        if took_s >= LONG_S:
            await self._clock.sleep(took_s)

    async def give_way(self) -> None:
        """End the turn early if small writes are arriving."""
        if self._must_give_way():
            await self._give_way()

    async def _give_way(self) -> None:
        await self._pause(PAUSE_ITERATIONS, max(PAUSE_S, min(PAUSE_TURNS * self._used_s, TURN_S)))

    def _must_give_way(self) -> bool:
        return self._used_s >= SHORT_TURN_S and self._may_pause() and self._turns.has_small_writes

    def _may_pause(self) -> bool:
        return self._used_s >= self._earned_s and not self.is_paused

    async def _pause(self, iterations: int, limit_s: float = PAUSE_S) -> None:
        began_s, paused_s = self._clock.monotonic(), 0.0
        self.is_paused = True
        self._resumed.clear()
        try:
            for _ in range(iterations):
                await asyncio.sleep(0)
                if (paused_s := self._clock.monotonic() - began_s) >= limit_s:
                    break
        finally:
            # A long pause earns a long turn, so that other work cannot starve this kind.
            self.is_paused, self._used_s, self._earned_s = False, 0.0, min(paused_s - limit_s, TURN_S)
            self._resumed.set()
        await asyncio.sleep(0)  # The tasks that were waiting go first.
