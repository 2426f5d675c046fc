"""Finds where the last N records of a partition start.

Subtracting N from the end offset is not enough: transaction markers, aborted records and records that
compaction removed have offsets too.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import aclosing

from streamctl.stalls import next_batch
from streamkeep import Consumer, TopicPartition

Offsets = Mapping[TopicPartition, int]


class Search:
    """Searches backward for the offset at which the last N records of one partition start.

    It works in rounds. The caller reads the offsets from `start` to `stop`, passes each batch to `add`, and
    calls `end_round`. Each round reads an earlier range that is twice as long, until `is_done`.
    """

    def __init__(self, count: int, log_start: int, end: int) -> None:
        self._missing = count
        self._log_start = log_start
        self._length = count
        self._newest: deque[Sequence[int]] = deque()
        self._held = 0
        self.start = max(log_start, end - count)
        """The first offset of the next range to read or, once `is_done` is set, the result of the search."""
        self.stop = end
        self.is_done = self.start in (log_start, end)

    def add(self, offsets: Sequence[int]) -> None:
        """Remember the offsets of the records in a batch that was just read."""
        self._newest.append(offsets)
        self._held += len(offsets)
        while self._held - len(self._newest[0]) >= self._missing:
            self._held -= len(self._newest.popleft())

    def end_round(self) -> None:
        """Finish the search by setting `is_done`, or move the range from `start` to `stop` further back.

        Call this after passing every batch in the current range to `add`.
        """
        if self._held >= self._missing:
            self.start, self.is_done = self._newest[0][self._held - self._missing], True
            return
        self._missing -= self._held
        self._newest.clear()
        self._held = 0
        self._length *= 2
        self.start, self.stop = max(self._log_start, self.start - self._length), self.start
        self.is_done = self.stop - self._log_start <= self._missing


async def starts_of_last_records(
    consumer: Consumer, count: int, log_starts: Offsets, ends: Offsets, *, stall_timeout_s: float
) -> Offsets:
    """Return the offset at which each partition's last `count` records start.

    For a partition with fewer records, that is its log start offset. This replaces the consumer's assignment.
    """
    searches = {each: Search(count, log_starts[each], end) for each, end in ends.items()}
    while pending := {each: search for each, search in searches.items() if not search.is_done}:
        await consumer.assign({each: search.start for each, search in pending.items()})
        stops = {each: search.stop for each, search in pending.items()}
        async with aclosing(consumer.batches(until=stops)) as batches:
            while (batch := await next_batch(consumer, batches, stall_timeout_s)) is not None:
                pending[batch.topic_partition].add(batch.offsets)
        for search in pending.values():
            search.end_round()
    return {each: search.start for each, search in searches.items()}
