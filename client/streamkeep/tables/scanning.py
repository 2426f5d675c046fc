"""Reads ranges of offsets with a blocking consumer, in a way that can be interrupted and cannot hang."""

from __future__ import annotations

import threading
from collections import Counter, deque
from collections.abc import Callable, Collection, Generator, Mapping
from contextlib import closing
from dataclasses import dataclass

from streamkeep.blocking import Client, Consumer
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import ClosedError, TimedOutError
from streamkeep_common.limits import MIB

Ranges = Mapping[TopicPartition, range]

SAMPLE_RECORDS = 500
SAMPLE_BYTES = 16 * MIB
_FETCH_BUFFER_BYTES = 8 * MIB
_SAMPLE_BUFFER_BYTES = MIB
_BATCH_RECORDS = 8_192
_POLL_MS = 50


@dataclass(slots=True)
class ScanStats:
    """Totals over all reads of a `TopicTable`. Another thread may watch them to show progress.

    `offsets_planned` is the number of offsets that the reads cover, and `offsets_skipped` the number that a
    query's filter has ruled out without fetching them. `records_nulled` counts the records that
    `on_error="null"` has changed. Records that were fetched only to infer the types, or to check `until`,
    count in `records_sampled`.
    """

    records_read: int = 0
    records_sampled: int = 0
    records_nulled: int = 0
    offsets_planned: int = 0
    offsets_skipped: int = 0


@dataclass(frozen=True, slots=True)
class HeldRecords:
    """The committed records of some offset ranges, fetched to infer a table's columns and kept in memory so
    that queries need not fetch them again.
    """

    ranges: Ranges
    batches: list[ConsumedBatch]

    def covers(self, ranges: Ranges) -> bool:
        return all(
            not offsets or (offsets[0] in (held := self.ranges.get(partition, ())) and offsets[-1] in held)
            for partition, offsets in ranges.items()
        )

    def read(self, ranges: Ranges) -> Generator[list[ConsumedBatch], None, None]:
        for batch in self.batches:
            offsets = ranges.get(batch.topic_partition)
            if offsets and (head := batch.split(offsets.stop)[0]) and (part := head.split(offsets.start)[1]):
                yield [part]


class _Tail:
    """Collects the newest records of an offset range, up to `room_bytes`.

    A consumer reads only forwards, so the range is read in windows, from the last to the first. Each is
    as long as the room allows if its records are like those read before; `head` gives the first estimate.
    """

    def __init__(self, offsets: range, room_bytes: int, head: list[ConsumedBatch]) -> None:
        self.batches: list[ConsumedBatch] = []
        self._unread, self._room_bytes = offsets, room_bytes
        self._record_bytes = _mean_bytes(head)
        self._window: deque[ConsumedBatch] = deque()

    def next_window(self) -> range:
        """Return the offsets to read next, which are none once the range is read or the room is used."""
        if self._window:
            self._record_bytes = _mean_bytes(self._window)
            self.batches += self._window
            self._window.clear()
        count = self._room_bytes // self._record_bytes + 1 if self._room_bytes > 0 else 0
        split = max(0, len(self._unread) - count)
        self._unread, window = self._unread[:split], self._unread[split:]
        return window

    def add(self, batch: ConsumedBatch) -> None:
        """Add the window's next records. If they exceed the room, its oldest are dropped."""
        self._window.append(batch)
        self._room_bytes -= value_bytes(batch)
        while len(self._window) > 1 and self._room_bytes + value_bytes(self._window[0]) <= 0:
            self._room_bytes += value_bytes(self._window.popleft())


def value_bytes(batch: ConsumedBatch) -> int:
    return sum(map(len, filter(None, batch.values)))


def _mean_bytes(batches: Collection[ConsumedBatch]) -> int:
    return sum(map(value_bytes, batches)) // sum(map(len, batches)) + 1


class RangeReader:
    """Reads the committed records in given offset ranges, without a consumer group. Each read has its own
    consumer, so several reads may run concurrently.
    """

    def __init__(self, stall_timeout_ms: int, cancel: threading.Event | None) -> None:
        self._stall_timeout_ms = stall_timeout_ms
        self._cancel = cancel or threading.Event()

    def read(
        self,
        client: Client,
        ranges: Ranges,
        *,
        has_enough: Callable[[TopicPartition], bool] = lambda _partition: False,
        buffer_bytes: int = _FETCH_BUFFER_BYTES,
    ) -> Generator[list[ConsumedBatch], None, None]:
        """Yield the records in `ranges`, a few thousand at a time. A partition is not read further once
        `has_enough` returns True for it.

        Raises TimedOutError if no partition advances for the stall timeout, and ClosedError if cancelled.
        """
        ends = {partition: offsets.stop for partition, offsets in ranges.items() if offsets}
        if not ends:
            return
        with Consumer(client, fetch_buffer_bytes=buffer_bytes, idle_timeout_ms=_POLL_MS) as consumer:
            consumer.member.waits_when_stuck = False
            consumer.assign({partition: ranges[partition].start for partition in ends})
            while ends:
                batches = self._wait(consumer, ends)
                parts = (batch.split(ends[batch.topic_partition])[0] for batch in batches)
                if wanted := [part for part in parts if part]:
                    yield wanted
                advanced = {batch.topic_partition for batch in batches} or set(ends)
                if done := [at for at in advanced if consumer.position(at) >= ends[at] or has_enough(at)]:
                    consumer.pause(*done)
                    for partition in done:
                        del ends[partition]

    def hold(self, client: Client, ranges: Ranges) -> tuple[HeldRecords | None, int]:
        """Read the offset ranges into memory, and return (records, count fetched). If the data exceeds
        SAMPLE_BYTES, reading stops early and `records` is None.
        """
        held: list[ConsumedBatch] = []
        size_bytes = 0
        with closing(self.read(client, ranges, buffer_bytes=_SAMPLE_BUFFER_BYTES)) as arrivals:
            for batches in arrivals:
                held += batches
                size_bytes += sum(map(value_bytes, batches))
                if size_bytes > SAMPLE_BYTES:
                    return None, sum(map(len, held))
        held.sort(key=lambda batch: (batch.partition, batch.offsets[0]))
        return HeldRecords(ranges, held), sum(map(len, held))

    def sample(self, client: Client, ranges: Ranges) -> list[ConsumedBatch]:
        """Return a sample for inferring column types: up to SAMPLE_RECORDS records from the start and from
        the end of each range, sorted by partition and offset.
        """
        ranges = {partition: offsets for partition, offsets in ranges.items() if offsets}
        share_bytes = SAMPLE_BYTES // (2 * len(ranges) or 1)
        batches = self._first_records(client, ranges, share_bytes)
        reached = {batch.topic_partition: batch.offsets[-1] + 1 for batch in batches}
        tails = {
            partition: _Tail(
                range(max(offset, ranges[partition].stop - SAMPLE_RECORDS), ranges[partition].stop),
                share_bytes,
                [batch for batch in batches if batch.topic_partition == partition],
            )
            for partition, offset in reached.items()
        }
        while windows := {each: window for each, tail in tails.items() if (window := tail.next_window())}:
            for arrived in self.read(client, windows, buffer_bytes=_SAMPLE_BUFFER_BYTES):
                for batch in arrived:
                    tails[batch.topic_partition].add(batch)
        batches += [batch for tail in tails.values() for batch in tail.batches]
        return sorted(batches, key=lambda batch: (batch.partition, batch.offsets[0]))

    def _first_records(self, client: Client, ranges: Ranges, share_bytes: int) -> list[ConsumedBatch]:
        records, sizes = Counter[TopicPartition](), Counter[TopicPartition]()
        taken = []

        def has_enough(partition: TopicPartition) -> bool:
            return records[partition] >= SAMPLE_RECORDS or sizes[partition] >= share_bytes

        for batches in self.read(client, ranges, has_enough=has_enough, buffer_bytes=_SAMPLE_BUFFER_BYTES):
            for batch in batches:
                partition, count = batch.topic_partition, 0
                while count < len(batch) and not has_enough(partition):
                    records[partition] += 1
                    sizes[partition] += len(batch.values[count] or b"")
                    count += 1
                if count:
                    taken.append(batch.split(batch.offsets[count - 1] + 1)[0])
        return taken

    def _wait(self, consumer: Consumer, ends: Mapping[TopicPartition, int]) -> list[ConsumedBatch]:
        """Wait for the next batches and return them.

        Returns an empty list if there is progress without records: a partition has moved past transaction
        markers or aborted records, or a quota is throttling the consumer.
        """
        before = None
        for _ in range(2 + self._stall_timeout_ms // _POLL_MS):
            if self._cancel.is_set():
                raise ClosedError("the read was cancelled")
            if batches := consumer.next_batches(max_records=_BATCH_RECORDS):
                return batches
            positions = {partition: consumer.position(partition) for partition in ends}
            state = positions, consumer.metrics().throttled_ms
            if before not in (None, state) or any(positions[each] >= ends[each] for each in ends):
                return []
            before = state
        raise TimedOutError(
            f"no record of {min(ends)} arrived for {self._stall_timeout_ms / 1_000:g} s, although more are "
            "available; check that the partition has a leader"
        )
