"""Exports a work queue's state for restore points, in steps between which the broker's other tasks run."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from streamkeep_broker.groups.queues.portable import (
    FrozenState,
    Packer,
    could_fit,
    plain_state,
    sleepers_as_ranges,
)
from streamkeep_broker.groups.queues.schedule import Schedule
from streamkeep_broker.groups.queues.spans import Span
from streamkeep_broker.groups.queues.state import Range
from streamkeep_common.errors import GroupLoadingError
from streamkeep_common.minimum_level import MIN_FEATURE_LEVEL
from streamkeep_common.seams import Clock
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, PackedQueue, QueuePiece

KEEP_S = 30.0
"""How long the last export is kept for the next one, which then repeats only the work that has changed."""
INDEXING_S = 10.0
"""How long a reader that wants only the plain form is told to try again, while spans are reread for it."""


class Wanted(NamedTuple):
    """The largest state that a reader takes in each form. It is 0 for an unwanted form."""

    plain_bytes: int
    packed_bytes: int


class Exporter:
    """Makes the part of a restore point that has one queue's state."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._packer = Packer()
        self._sleepers: dict[Span, list[Range]] = {}
        self._last: tuple[FrozenState, Wanted, GroupPoint] | None = None
        self._keep_until_s = 0.0
        self._indexing_since_s: float | None = None

    def with_indexes(self, frozen: FrozenState, schedule: Schedule, wanted: Wanted) -> FrozenState:
        """Add what the plain form needs to know of the sleeping jobs to a state that has just been frozen."""
        if not frozen.spans or not could_fit(frozen, wanted.plain_bytes):
            return frozen
        if (indexes := schedule.copy_indexes()) is not None:
            self._indexing_since_s = None
        elif not wanted.packed_bytes:
            now_s = self._clock.monotonic()
            self._indexing_since_s = now_s if self._indexing_since_s is None else self._indexing_since_s
            if now_s < self._indexing_since_s + INDEXING_S:
                raise GroupLoadingError("a queue is rereading the due times of its jobs")
        return frozen._replace(indexes=indexes)

    async def export(self, frozen: FrozenState, wanted: Wanted) -> GroupPoint:
        """Return a point with only the fields about the state. It is shared, so do not modify it."""
        self._keep_until_s = self._clock.monotonic() + KEEP_S
        if self._last is None or self._last[:2] != (frozen, wanted):
            self._last = frozen, wanted, await self._choose_forms(frozen, wanted)
        return self._last[2]

    def tick(self) -> None:
        """Free the last export if nobody has asked for another, because it keeps finished ranges alive."""
        if self._clock.monotonic() >= self._keep_until_s:
            self._packer, self._sleepers, self._last = Packer(), {}, None

    async def _choose_forms(self, frozen: FrozenState, wanted: Wanted) -> GroupPoint:
        """Every reader gets the plain form. If that is partial or lacks the spans, those that can read it
        get the packed one.
        """
        is_plain = not frozen.spans and could_fit(frozen, wanted.plain_bytes)
        pieces = await _pack(self._packer, frozen) if wanted.packed_bytes or is_plain else []
        if frozen.spans and (awake := await self._without_spans(frozen, wanted.plain_bytes)) is not None:
            state, is_whole = plain_state(awake, await _pack(Packer(), awake), wanted.plain_bytes)
        else:
            state, is_whole = plain_state(frozen, pieces, wanted.plain_bytes)
        point = GroupPoint(queue_state=state, is_queue_whole=is_whole)
        if wanted.packed_bytes:
            point.finished_jobs = frozen.finished_jobs
            if (frozen.spans or not is_whole) and sum(
                len(each.data) for each in pieces
            ) <= wanted.packed_bytes:
                point.packed_queue.CopyFrom(PackedQueue(pieces=pieces, feature_level=MIN_FEATURE_LEVEL))
        return point

    async def _without_spans(self, frozen: FrozenState, max_bytes: int) -> FrozenState | None:
        """Return the state with its sleeping jobs as ranges, unless they are unknown or cannot fit."""
        if frozen.indexes is None:
            return None
        awake = frozen._replace(rows=list(frozen.rows), spans=[], indexes=None)
        known, self._sleepers = self._sleepers, {}
        for span in frozen.spans:
            if (rows := known.get(span)) is None:
                rows = sorted(sleepers_as_ranges(span.partition, frozen.indexes[span.id]))
                await asyncio.sleep(0)
            self._sleepers[span] = rows
            awake.rows.extend(rows)
            if not could_fit(awake, max_bytes):
                return None
        awake.rows.sort()
        return awake


async def _pack(packer: Packer, frozen: FrozenState) -> list[QueuePiece]:
    pieces = []
    for piece, is_new in packer.pieces(frozen):
        pieces.append(piece)
        if is_new:
            await asyncio.sleep(0)
    return pieces
