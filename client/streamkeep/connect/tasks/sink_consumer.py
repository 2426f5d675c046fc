"""Consumes a sink task's partitions, and buffers the records of each until they are written."""

from __future__ import annotations

import asyncio
import re
from bisect import bisect_left
from collections import defaultdict
from contextlib import suppress
from itertools import repeat

import msgspec

from streamkeep._cluster.cluster_view import ClusterView
from streamkeep._topics.deletions import DeletionWatch
from streamkeep.connect.connector import Batching
from streamkeep.connect.errors import Unavailable
from streamkeep.connect.records import ColumnarRecords, Partition, Range, Record, size_of, total_length
from streamkeep.connect.settings.definition import Definition
from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.seams.clock import Clock

_RECORD_OVERHEAD_BYTES = 250
"""Roughly the memory that a record takes besides its key and value."""

POLL_RECORDS = 10_000


class SinkMetadata(msgspec.Struct, frozen=True, omit_defaults=True):
    """The metadata that a sink commits with an offset. `id` is the connector's id.

    If `until` is set, the sink has begun to write the records from the committed offset up to `until`, and
    must repeat exactly that range after a crash. `layout` is then the hash of the settings to repeat it with.
    A TransactionalSink repeats nothing, and sets `until` only for its first write after a forced recovery.

    `compacted_end` and `current_ms` are the state of the partition's DeletionWatch.

    `max_wait_ms` and `max_records` are from the Batching of a sink that collects records. They tell
    `cluster health` when the next commit is due.
    """

    id: str
    until: int | None = None
    layout: str = ""
    compacted_end: int = 0
    current_ms: int = 0
    max_wait_ms: int = 0
    max_records: int = 0


class PartitionBuffer:
    """Buffers the records of one partition that are read but not yet written: from offset `start` to
    `end`."""

    def __init__(self, partition: Partition, assignment: object) -> None:
        self.partition = partition
        self.key = TopicPartition(partition.topic, partition.number)
        self.assignment = assignment
        """An object that identifies this assignment of the partition to the task.

        If the task loses the partition and regains it, the new assignment has a different object.
        """
        self.start = self.end = self.bytes = 0
        self.plan: SinkMetadata | None = None
        """The committed metadata of a write that an earlier task began but did not finish, or None.

        That write must be repeated first, with exactly the same range of offsets.
        """
        self.recoveries = 0
        """How many forced recoveries the partition had been through at this buffer's latest write."""
        self.records = ColumnarRecords(partition.topic, partition.number)
        self.since_s = 0.0
        self.deletions = DeletionWatch()

    @property
    def memory_bytes(self) -> int:
        return self.bytes + len(self.records) * _RECORD_OVERHEAD_BYTES

    def add(self, batch: ConsumedBatch, now_s: float) -> None:
        if not self.records:
            self.since_s = now_s
        _append(self.records, batch)
        self.bytes += total_length(batch.values) + total_length(batch.keys or ())

    def due(self, limits: Batching, now_s: float, *, forced: bool) -> Range | None:
        """Return the range of offsets that should be written to the sink now, or None to keep buffering. With
        `forced`, do not wait for the buffer to reach a limit.

        A range that contains only transaction markers is returned too, so that the committed offset moves
        past them.
        """
        if self.plan is not None and self.plan.until is not None:
            return Range(self.partition, self.start, self.plan.until) if self.end >= self.plan.until else None
        is_full = len(self.records) >= limits.max_records or self.bytes >= limits.max_bytes
        may_wait = self.records and not is_full and not forced and now_s < self.since_s + limits.max_wait_s
        if self.end <= self.start or may_wait:
            return None
        return Range(self.partition, self.start, self._end_within(limits) if is_full else self.end)

    def peek(self, span: Range) -> ColumnarRecords:
        return self.records[: bisect_left(self.records.offsets, span.end)]

    def take(self, span: Range) -> ColumnarRecords:
        count = len(taken := self.peek(span))
        del self.records[:count]
        is_rest_shorter = len(self.records) < count
        self.bytes = size_of(self.records) if is_rest_shorter else self.bytes - size_of(taken)
        return taken

    def _end_within(self, limits: Batching) -> int:
        """Return the end of the shortest range of at least one record that reaches a limit."""
        values, keys, count, size = self.records.values, self.records.keys, 0, 0
        for step in (256, 1):  # Measuring many records at once is several times faster.
            while (end := count + step) < min(limits.max_records, len(values)):
                larger = size + total_length(values[count:end]) + total_length(keys[count:end])
                if larger >= limits.max_bytes:
                    break
                count, size = end, larger
        return self.records.offsets[count + 1] if count + 1 < len(values) else self.end


class SinkInput:
    """Buffers the records of a sink's consumer by partition. A newly assigned partition is paused, and stays
    in `newly_assigned` until the task has found the offset at which to resume it."""

    def __init__(self, consumer: Consumer[bytes, bytes], clock: Clock, view: ClusterView) -> None:
        self._consumer = consumer
        consumer.member.warns_of_deletions = False
        self._view = view
        self._clock = clock
        self.buffers: dict[TopicPartition, PartitionBuffer] = {}
        self.newly_assigned: dict[TopicPartition, PartitionBuffer] = {}
        self._polling: asyncio.Timeout | None = None

    async def join(self, definition: Definition) -> None:
        patterns = [re.compile(definition.topic_pattern)] if definition.topic_pattern else []
        await self._consumer.subscribe(
            [*definition.topics, *patterns], on_assigned=self._on_assigned, on_revoked=self._on_revoked
        )

    async def poll(self, timeout_s: float, max_records: int = POLL_RECORDS) -> None:
        """Wait up to `timeout_s` for records, and add them to their partitions' buffers."""
        batches = []
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s) as self._polling:
                    batches = await self._consumer.next_batches(max_records=max_records)
        finally:
            self._polling = None
        offsets, now_ms = defaultdict(list), self._clock.now_ms()
        for batch in batches:
            offsets[batch.topic_partition].append(batch.offsets)
            self.buffers[batch.topic_partition].add(batch, self._clock.monotonic())
        for buffer in self.owned():
            buffer.end = self._consumer.position(buffer.key)
            dropped_end = self._consumer.member.readers[buffer.key].dropped_end
            is_end = self._consumer.lag(buffer.key) == 0
            buffer.deletions.read(offsets[buffer.key], buffer.end, dropped_end, now_ms, is_end=is_end)

    def owned(self) -> list[PartitionBuffer]:
        return [each for each in self.buffers.values() if self._owns(each)]

    def check_owned(self, buffer: PartitionBuffer) -> None:
        """Raise Unavailable unless the task has owned the partition without interruption since `buffer` was
        created.

        The consumer rejoins its group in the background, so it can lose a partition and get it back
        unnoticed. Another task may have written the buffered records in the meantime, yet the group would
        accept this task's commit.
        """
        if not self._owns(buffer):
            raise Unavailable(
                f"the task lost {buffer.key} because it sent no heartbeat within 'session_timeout_s'"
            )

    async def commit(self, buffer: PartitionBuffer, offset: int, metadata: SinkMetadata) -> None:
        self.check_owned(buffer)
        await self._consumer.commit(
            {buffer.key: CommittedOffset(offset, msgspec.json.encode(metadata).decode())}
        )

    def _owns(self, buffer: PartitionBuffer) -> bool:
        return self._consumer.member.readers.get(buffer.key) is buffer.assignment

    def _on_assigned(self, partitions: list[TopicPartition]) -> None:
        self._on_revoked(partitions)
        self._consumer.pause(*partitions)
        for each in partitions:
            reader = self._consumer.member.readers[each]
            topic = self._view.topics.get(each.topic)  # It is missing or differs only if it was just deleted.
            origin_id = topic.origin_id if topic and topic.topic_id == reader.topic_id else reader.topic_id
            self.newly_assigned[each] = PartitionBuffer(Partition(*each, origin_id.hex()), reader)
        if self._polling is not None and not self._polling.expired():
            self._polling.reschedule(0)

    def _on_revoked(self, partitions: list[TopicPartition]) -> None:
        for each in partitions:
            self.buffers.pop(each, None)
            self.newly_assigned.pop(each, None)


def metadata_of(committed: CommittedOffset) -> SinkMetadata | None:
    """Return the sink's metadata of a committed offset, or None if something other than a sink committed it,
    such as `streamctl group reset`."""
    try:
        return msgspec.json.decode(committed.metadata, type=SinkMetadata)
    except msgspec.DecodeError:
        return None


def records_of(batch: ConsumedBatch) -> list[Record]:
    records = ColumnarRecords(batch.topic, batch.partition)
    _append(records, batch)
    return list(records)


def _append(records: ColumnarRecords, batch: ConsumedBatch) -> None:
    count = len(batch)
    records.values += batch.values
    records.keys += batch.keys or repeat(None, count)
    records.timestamps_ms += batch.timestamps_ms
    records.headers += (
        map(batch.headers.get, range(count), repeat(())) if batch.headers else repeat((), count)
    )
    records.offsets += batch.offsets


def offset_of(record: Record) -> int:
    assert record.offset is not None, "a sink's records must have offsets"
    return record.offset
