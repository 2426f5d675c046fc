"""The producer's record buffer: one queue per partition, with closed batches followed by at most one open
batch.

This module performs no I/O. Callers pass in the time, and a `QueueListener` is notified when a batch is
opened or fills up.
"""

from __future__ import annotations

import math
import random
from typing import Protocol

from streamkeep._program.user_values import partition_number
from streamkeep.producer.batch import ENTRY_OVERHEAD_BYTES, Batch
from streamkeep.producer.buffer_pool import BufferPool
from streamkeep.producer.columns import Columns
from streamkeep.producer.delivery import Receipt, Span
from streamkeep.producer.partitioner import NO_LEADER, TURN_BYTES, StickyPartitioner
from streamkeep.producer.sequencer import Sequencer
from streamkeep_common.errors import UnknownPartitionError
from streamkeep_common.limits import KIB, MAX_RECORDS_PER_BATCH
from streamkeep_common.partitioning import KeyHashes

_RESERVE_BYTES = 16 * KIB
"""A batch reserves buffer space in steps of up to this size, so that most appends need no reservation of
their own.
"""

_FIRST_RESERVE_BYTES = KIB
"""The size of a batch's first reservation of buffer space. It is small so that a few records for each of
thousands of partitions do not fill the buffer.
"""

# Below MAX_RECORDS_PER_BATCH, because appends into already reserved space do not check the count.
_CROWDED = MAX_RECORDS_PER_BATCH - _RESERVE_BYTES // ENTRY_OVERHEAD_BYTES
"""The record count at which a batch counts as full."""


class QueueListener(Protocol):
    """Is notified when a partition's queue of batches has something to send."""

    def on_open(self, queue: PartitionQueue) -> None:
        """Called when the queue has opened a new batch."""
        ...

    def on_full(self, queue: PartitionQueue) -> None:
        """Called when the queue has closed a batch because it was full."""
        ...


class PartitionQueue:
    """The buffered batches of one partition."""

    __slots__ = (
        "_batch_bytes",
        "_listener",
        "_pool",
        "has_leader",
        "is_refused",
        "open",
        "partition",
        "resume_at_s",
        "sequencer",
        "sticky",
        "topic",
        "topic_id",
    )

    def __init__(
        self,
        topic: str,
        topic_id: bytes,
        partition: int,
        *,
        batch_bytes: int,
        max_in_flight: int,
        sticky: StickyPartitioner,
        pool: BufferPool,
        listener: QueueListener,
    ) -> None:
        self.topic = topic
        self.topic_id = topic_id
        self.partition = partition
        self.sequencer = Sequencer(max_in_flight)
        self.sticky = sticky
        self.open: Batch | None = None
        self.has_leader = False
        self.is_refused = False
        self.resume_at_s = 0.0
        self._batch_bytes = batch_bytes
        self._pool = pool
        self._listener = listener

    def count_records(self) -> int:
        """Return the number of records that are buffered or in flight."""
        closed = sum(batch.record_count for batch in self.sequencer.pending)
        return closed if self.open is None else closed + len(self.open.values)

    def last_records(self) -> list[tuple[Receipt, int]]:
        """Return the position of the last record of each buffered or in-flight batch, as the batch's
        `Receipt` and the record's index in it. `flush` waits for the outcomes of these records.
        """
        closed = [(each.receipt, each.first_index + each.record_count - 1) for each in self.sequencer.pending]
        return closed if self.open is None else [*closed, (self.open.receipt, len(self.open.values) - 1)]

    def is_empty(self) -> bool:
        return self.open is None and not self.sequencer.pending

    def has_unsent(self) -> bool:
        """Whether any batch, open or closed, is not in flight."""
        return self.open is not None or self.sequencer.in_flight < len(self.sequencer.pending)

    @property
    def opened_s(self) -> float:
        """Return when the oldest batch that is neither acknowledged nor failed was opened, or infinity if
        there is none.
        """
        if self.sequencer.pending:
            return self.sequencer.pending[0].opened_s
        return math.inf if self.open is None else self.open.opened_s

    def opens_batch(self, size: int) -> bool:
        """Whether a record of `size` bytes would open a new batch."""
        return self.open is None or self._is_full(self.open, size)

    def room_for(self, size: int, now_ms: int, now_s: float) -> Batch | None:
        """Return an open batch with space for a record of `size` bytes, or None if the buffer is full.

        A record that exceeds the batch size gets a batch of its own.
        """
        batch = self.open
        if batch is not None and self._is_full(batch, size):
            self.close_full()
            batch = None
        if batch is None:
            return self._open_batch(size, now_ms, now_s)
        return batch if self._reserve(batch, size) else None

    def extend(self, columns: Columns, start: int, now_ms: int, now_s: float) -> Span | None:
        """Append as many records of `columns`, from index `start` on, as fit in one batch. Returns where they
        were placed, or None if the producer's buffer is full.
        """
        held, used = (len(self.open.values), self.open.size) if self.open is not None else (0, 0)
        count, size = columns.fit(start, self._batch_bytes - used, _CROWDED - held)
        if not count and self.open is not None:
            self.close_full()
            count, size = columns.fit(start, self._batch_bytes, _CROWDED)
        if not count:
            count, size = 1, columns.size(start, start + 1)
        batch = self.room_for(size, now_ms, now_s)
        if batch is None:
            return None
        span = columns.append_to(batch, start, count, size)
        if start + count < len(columns):
            self.close_full()
        return span

    def limit(self, batch_bytes: int) -> None:
        """Lower this partition's maximum batch size to `batch_bytes`, after a batch was rejected as too
        large.
        """
        self._batch_bytes = min(self._batch_bytes, max(1, batch_bytes))

    def close_full(self) -> None:
        """Close the open batch and report that it is ready to send."""
        self.close_open()
        self._listener.on_full(self)

    @property
    def is_available(self) -> bool:
        """Whether the partitioner may choose this partition for records without a key."""
        return self.has_leader and (not self.is_refused or self.is_empty())

    def avoid(self) -> None:
        """Steer records without a key away from this partition, which is failing or has no leader, until one
        of its batches is acknowledged or its queue is empty.
        """
        self.is_refused = True
        if self.sticky.partition == self.partition:
            self.close_open()

    def take_next(self, now_s: float) -> Batch | None:
        """Return the next batch to send, or None if there is none or the partition must wait. The open batch
        is closed and sent only once it has lingered long enough.
        """
        if self.resume_at_s > now_s:
            return None
        if self.open is not None and self.open.due and self.sequencer.has_room():
            self.close_open()
        return self.sequencer.take_next()

    def close_open(self) -> None:
        """Close the open batch, if any, and queue it after the closed ones."""
        batch, self.open = self.open, None
        if batch is None:
            return
        self._pool.give(batch.close())
        self.sequencer.add(batch)
        if self.sticky.partition == self.partition:
            self.sticky.note_batch(batch.size)

    def _is_full(self, batch: Batch, size: int) -> bool:
        """Whether a record of `size` bytes does not fit in the batch."""
        return batch.size + size > self._batch_bytes or len(batch.values) >= _CROWDED

    def _open_batch(self, size: int, now_ms: int, now_s: float) -> Batch | None:
        batch = Batch(Receipt(self.topic, self.partition, now_ms), now_s)
        if not self._reserve(batch, size):
            return None
        self.open = batch
        self._listener.on_open(self)
        return batch

    def _reserve(self, batch: Batch, size: int) -> bool:
        """Reserve space for `size` more bytes in the batch. Returns False if the pool has too little."""
        needed = batch.size + size - batch.reserved
        if needed <= 0:
            return True
        step = min(_RESERVE_BYTES, batch.reserved or _FIRST_RESERVE_BYTES, self._batch_bytes - batch.reserved)
        if step <= needed or not self._pool.take(step):
            step = needed
            if not self._pool.take(step):
                return False
        batch.reserved += step
        batch.room = batch.reserved
        return True


class TopicBuffer:
    """The producer's buffer for one topic. It holds a queue of batches for each partition, and chooses the
    partition for each record.
    """

    def __init__(
        self,
        topic: str,
        topic_id: bytes,
        *,
        batch_bytes: int,
        max_in_flight: int,
        pool: BufferPool,
        listener: QueueListener,
        hashes: KeyHashes,
        rng: random.Random,
    ) -> None:
        self.topic = topic
        self.topic_id = topic_id
        self.queues: list[PartitionQueue] = []
        self._hashes = hashes
        self._sticky = StickyPartitioner(min(batch_bytes, TURN_BYTES), rng)
        self._batch_bytes = batch_bytes
        self._max_in_flight = max_in_flight
        self._pool = pool
        self._listener = listener

    def grow(self, partitions: int) -> list[PartitionQueue]:
        """Add a queue for each new partition, now that the topic has `partitions` partitions. Returns the new
        queues.
        """
        added = [
            PartitionQueue(
                self.topic,
                self.topic_id,
                partition,
                batch_bytes=self._batch_bytes,
                max_in_flight=self._max_in_flight,
                sticky=self._sticky,
                pool=self._pool,
                listener=self._listener,
            )
            for partition in range(len(self.queues), partitions)
        ]
        self.queues += added
        return added

    def shrink(self, partitions: int) -> list[PartitionQueue]:
        """Remove and return the queues of partitions that no longer exist, now that the topic has only
        `partitions` partitions.
        """
        gone = self.queues[partitions:]
        if gone:
            del self.queues[partitions:]
            self._sticky.partition = None
        return gone

    def queue_for(self, key: bytes | None, partition: int | None, size: int = 0) -> PartitionQueue:
        """Return the queue for a record: its explicit partition, else its key's, else the sticky partition.

        Raises UnknownPartitionError, or TypeError if `partition` is not an integer.
        """
        if partition is not None:
            partition = partition_number(partition)
            if not 0 <= partition < len(self.queues):
                raise UnknownPartitionError(
                    f"topic '{self.topic}' has partitions 0 to {len(self.queues) - 1}, not {partition}"
                )
            return self.queues[partition]
        number = None if key is None else self.partition_of(key)
        return self._sticky_queue(size) if number is None else self.queues[number]

    def partition_of(self, key: bytes) -> int | None:
        """Return the partition of a key, or None if any partition will do."""
        if not key and self._hashes.randomizes_empty_keys:
            return None
        count = len(self.queues)
        return self._hashes[key] % count if count > 1 else 0

    def _sticky_queue(self, size: int) -> PartitionQueue:
        """Return the queue of the sticky partition, for a record of `size` bytes without a key.

        The producer switches to another partition when the current one is unavailable, or when its open batch
        is full and it has received its share of bytes.
        """
        if self._sticky.partition is not None:
            queue = self.queues[self._sticky.partition]
            if queue.is_available and not queue.opens_batch(size):
                return queue
            if queue.open is not None:
                queue.close_full()
            if queue.is_available and not self._sticky.is_due():
                return queue
        return self.queues[self._sticky.draw([_queue_length(queue) for queue in self.queues])]


def _queue_length(queue: PartitionQueue) -> int:
    return len(queue.sequencer.pending) if queue.is_available else NO_LEADER
