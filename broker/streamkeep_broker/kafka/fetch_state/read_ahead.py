"""Prepares the next Fetch response of a consumer that is behind, while it works through the last one.

Kafka's consumers have one request in flight, and Java's sends the next only when its buffer is empty. The
time that the broker takes to read and verify would otherwise add to the consumer's own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from streamkeep_broker.kafka.fetch_state.readers import Reader
from streamkeep_broker.kafka.records.fetched import SAVED_BYTES, take_rows
from streamkeep_broker.kafka.wire.pieces import Pieces, concatenate
from streamkeep_broker.log.compaction.extent import Extent
from streamkeep_broker.services.budget import Budget
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.records import TRANSACTIONAL

FRAMES_AT_ONCE: Final = 200
"""A read lets other tasks run after this many batches. Cached reads would otherwise never yield."""


class Expected(NamedTuple):
    """What a consumer is expected to ask for next. It may read everything below `end_offset`."""

    reader: Reader
    offset: int
    end_offset: int
    max_bytes: int
    is_committed: bool
    read_slots: asyncio.Semaphore
    """Limits the reads at a time in the partition's log directory."""


class Prepared(NamedTuple):
    """Batches in Kafka's format that answer an expected read."""

    expected: Expected
    batches: bytes | Pieces
    next_offset: int
    usual_bytes: int
    """The mean stored size of the batches."""
    compacted: Extent
    """The log's `compacted` before the read. Each compaction replaces that object."""


class ReadAhead:
    """What one connection has read ahead.

    It counts against `budget`, the broker's memory for Fetch responses. Consumers may never ask for it, so
    nothing is read ahead into the second half of that memory.
    """

    def __init__(self, budget: Budget) -> None:
        self._shared = budget
        self._held = budget.open_stream(lambda: None)
        self._expected: Sequence[Expected] = ()
        self._room_bytes = 0
        self._prepared: dict[Reader, Prepared] = {}

    def expect(self, reads: Sequence[Expected], room_bytes: int) -> None:
        """Drop what a request has left unused, and note the reads and the size limit of the next one."""
        self._held.release(self._held.used_bytes)
        self._expected, self._room_bytes, self._prepared = reads, room_bytes, {}

    async def prepare(self) -> None:
        """Make the expected reads, in their order, as far as they fit."""
        reads, self._expected = self._expected, ()
        for each in reads:
            free_bytes = self._shared.limit_bytes // 2 - self._shared.used_bytes
            if not 0 < each.max_bytes <= min(self._room_bytes, free_bytes):
                return
            prepared = None
            self._held.charge(each.max_bytes)
            with suppress(StreamkeepError, OSError):  # The request's own read then reports the failure.
                prepared = await _read(each)
            self._held.release(each.max_bytes - (len(prepared.batches) if prepared else 0))
            if prepared:
                self._prepared[each.reader] = prepared
                self._room_bytes -= len(prepared.batches)
            await asyncio.sleep(0)

    def take(self, reader: Reader, offset: int, *, max_bytes: int, is_committed: bool) -> Prepared | None:
        """Return the batches from `offset` on, if they were prepared and fit. They are given out once."""
        prepared = self._prepared.pop(reader, None)
        if prepared is None:
            return None
        self._held.release(len(prepared.batches))
        if prepared.compacted is not reader.partition.log.compacted:
            return None
        is_expected = (prepared.expected.offset, prepared.expected.is_committed) == (offset, is_committed)
        return prepared if is_expected and len(prepared.batches) <= max_bytes else None

    def close(self) -> None:
        self._held.close()


async def _read(expected: Expected) -> Prepared | None:
    reader, offset, end_offset, max_bytes, is_committed, read_slots = expected
    async with read_slots:
        if reader.error is not None:  # A truncation may have begun. `Fetch` checks this again before use.
            return None
        compacted = reader.partition.log.compacted
        (data, _), aborted = await reader.partition.read(
            offset, max_bytes=max_bytes, end_offset=end_offset, cursor=reader.cursor
        )
    pieces: list[bytes | Pieces] = []
    at, total, next_offset, stops_at = 0, 0, 0, TRANSACTIONAL if aborted and is_committed else 0
    while True:
        batches, count, end = take_rows(
            data, at, room_bytes=max_bytes, most=FRAMES_AT_ONCE, stops_at=stops_at
        )
        if count:
            pieces.append(batches)
            at, total, next_offset = at + len(batches) + count * SAVED_BYTES, total + count, end
        if count < FRAMES_AT_ONCE:
            batches = concatenate(pieces)
            return Prepared(expected, batches, next_offset, at // total, compacted) if total else None
        await asyncio.sleep(0)
