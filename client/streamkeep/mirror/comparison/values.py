"""Compares the last value of each key in a compacted partition and its mirror, reading both side by side.

The two are compacted independently. A record that only one of them has is therefore no difference if a later
record has its key, or if it is a tombstone and the other has no value for that key either.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from itertools import repeat
from operator import itemgetter

from streamkeep._cluster.client import Client
from streamkeep.consumer.consumer import Consumer
from streamkeep.mirror.catalog import STALL_S, offsets_of
from streamkeep.mirror.logs.unmatched import Unmatched, UnmatchedKeys
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import TimedOutError

_Rows = list[tuple[int, bytes | None, bytes | None]]
"""The offset, key and value of some records."""


class ValueComparison:
    """One partition's comparison. `reached` is told each offset below which both logs have been read."""

    def __init__(
        self,
        source: Client,
        mirror: Client,
        partition: TopicPartition,
        unmatched: UnmatchedKeys,
        reached: Callable[[int], None],
    ) -> None:
        self._source = source
        self._mirror = mirror
        self._partition = partition
        self._unmatched = unmatched
        self._reached = reached

    async def agrees(self, offsets: range, position: int) -> bool:
        """Return whether the logs agree on the keys that were last written at `offsets`.

        After a failure, this can be called again with the `position` that it had reached.
        """
        unmatched = self._unmatched
        unmatched.forget_below(offsets.start)
        if not await self._match(range(position, offsets.stop)):
            return False
        # The source is read last, so it has every record that may have replaced an older one in the mirror.
        for client in (self._mirror, self._source):
            await self._supersede(client, max(offsets.start, offsets.stop))
        if unmatched.first_value() is not None:
            return False
        for client, is_source in ((self._mirror, False), (self._source, True)):
            if unmatched.has_any(is_in_source=not is_source):  # Only tombstones are left.
                async with aclosing(self._read(client, offsets)) as batches:
                    async for rows in batches:
                        unmatched.replay(
                            Unmatched(key, at, is_source, value is not None)
                            for at, key, value in rows
                            if key is not None
                        )
        return unmatched.first_value() is None

    async def _match(self, offsets: range) -> bool:
        """Note the records that only one log has. Returns False if they have different ones at an offset."""
        async with (
            aclosing(self._read(self._source, offsets)) as originals,
            aclosing(self._read(self._mirror, offsets)) as copies,
        ):
            theirs: _Rows = []
            ours: _Rows = []
            while True:
                theirs, ours = theirs or await anext(originals, []), ours or await anext(copies, [])
                if not theirs and not ours:
                    return True
                last = min(each[-1][0] for each in (theirs, ours) if each)
                if not self._match_rows(_take(theirs, last), _take(ours, last)):
                    return False
                self._reached(last + 1)

    def _match_rows(self, theirs: _Rows, ours: _Rows) -> bool:
        if theirs == ours:
            self._unmatched.supersede(key for _, key, _ in ours)
            return True
        original, copy = ({row[0]: row for row in each} for each in (theirs, ours))
        shared, rows = original.keys() & copy.keys(), sorted((original | copy).values())
        latest = {key: (at, value) for at, key, value in rows if key is not None}
        self._unmatched.supersede(key for key, (at, _) in latest.items() if at in shared)
        self._unmatched.add(
            Unmatched(key, at, at in original, value is not None)
            for key, (at, value) in latest.items()
            if at not in shared
        )
        return all(original[at] == copy[at] for at in shared)

    async def _supersede(self, client: Client, offset: int) -> None:
        """Forget the keys that have been written from `offset` on.

        During one reading, compaction may remove such a record in favor of one beyond its end. So the log is
        followed until a further reading explains nothing more.
        """
        rounds_left = 2
        while rounds_left and self._unmatched:
            end = (await offsets_of(client, [self._partition], "latest", "read_committed"))[self._partition]
            rounds_left -= 1
            async with aclosing(self._read(client, range(offset, end))) as batches:
                async for rows in batches:
                    if self._unmatched.supersede(key for _, key, _ in rows):
                        rounds_left = 1
            offset = max(offset, end)

    async def _read(self, client: Client, offsets: range) -> AsyncGenerator[_Rows, None]:
        if not offsets:
            return
        partition = self._partition
        async with Consumer(client) as consumer:
            await consumer.assign({partition: offsets.start})
            while (position := consumer.position(partition)) < offsets.stop:
                try:
                    async with aclosing(consumer.batches(until={partition: offsets.stop})) as batches:
                        while True:
                            async with asyncio.timeout(STALL_S):
                                batch = await anext(batches, None)
                            if batch is None:
                                return
                            position = consumer.position(partition)
                            if batch.offsets:
                                yield list(
                                    zip(batch.offsets, batch.keys or repeat(None), batch.values, strict=False)
                                )
                except TimeoutError:
                    if consumer.position(partition) == position:  # Aborted records advance it too.
                        raise TimedOutError(
                            f"{partition} has returned nothing from offset {position} for {STALL_S:g} s"
                        ) from None


def _take(rows: _Rows, last_offset: int) -> _Rows:
    """Remove and return the rows up to this offset."""
    taken = rows[: bisect_right(rows, last_offset, key=itemgetter(0))]
    del rows[: len(taken)]
    return taken
