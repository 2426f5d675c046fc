"""Exports a work queue's state for restore points, in steps between which the broker's other tasks run."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from streamkeep_broker.groups.queues.portable import FrozenState, Packer, could_fit, plain_state
from streamkeep_common.image.features import RECOVERY_FEATURE_LEVEL
from streamkeep_common.seams import Clock
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, PackedQueue

KEEP_S = 30.0
"""How long the last export is kept for the next one, which then repeats only the work that has changed."""


class Wanted(NamedTuple):
    """The largest state that a reader takes in each form. One that predates the packed form has 0 for it."""

    plain_bytes: int
    packed_bytes: int


class Exporter:
    """Makes the part of a restore point that has one queue's state."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._packer = Packer()
        self._last: tuple[FrozenState, Wanted, GroupPoint] | None = None
        self._keep_until_s = 0.0

    async def export(self, frozen: FrozenState, wanted: Wanted) -> GroupPoint:
        """Return a point with only the fields about the state. It is shared, so do not modify it."""
        self._keep_until_s = self._clock.monotonic() + KEEP_S
        if self._last is None or self._last[:2] != (frozen, wanted):
            self._last = frozen, wanted, await self._choose_forms(frozen, wanted)
        return self._last[2]

    def tick(self) -> None:
        """Free the last export if nobody has asked for another, because it keeps finished ranges alive."""
        if self._clock.monotonic() >= self._keep_until_s:
            self._packer, self._last = Packer(), None

    async def _choose_forms(self, frozen: FrozenState, wanted: Wanted) -> GroupPoint:
        """Every reader gets the plain form. If that is partial, those that can read it get the packed one."""
        pieces = []
        if wanted.packed_bytes or could_fit(frozen, wanted.plain_bytes):
            for piece, is_new in self._packer.pieces(frozen):
                pieces.append(piece)
                if is_new:
                    await asyncio.sleep(0)
        state, is_whole = plain_state(frozen, pieces, wanted.plain_bytes)
        point = GroupPoint(queue_state=state, is_queue_whole=is_whole)
        if wanted.packed_bytes:
            point.finished_jobs = frozen.finished_jobs
            if not is_whole and sum(len(each.data) for each in pieces) <= wanted.packed_bytes:
                point.packed_queue.CopyFrom(PackedQueue(pieces=pieces, feature_level=RECOVERY_FEATURE_LEVEL))
        return point
