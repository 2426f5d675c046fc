"""Tracks which of the fetched records the program has received, and which it may still be processing."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from operator import length_hint
from typing import Any

from streamkeep.consumer.partition_reader import PartitionReader
from streamkeep.consumer.records import ConsumedBatch, Record
from streamkeep.topic_partition import TopicPartition

AnyBatch = ConsumedBatch[Any, Any]


class Cursor:
    """Tracks the application's position within the batches that the consumer has taken from its fetch buffer.

    A partition reader's position advances by whole batches, so it is ahead of a program that reads record by
    record. The callback `put_back` returns a batch to the front of its partition's buffer.
    """

    def __init__(self, put_back: Callable[[AnyBatch], None]) -> None:
        self.records: Iterator[Record[Any, Any]] = iter(())
        """The remaining records of the batch that is being read record by record."""
        self.in_progress: dict[TopicPartition, int] = {}
        """For each partition, the offset of the first record that the application may still be processing."""
        self.undecodable: ConsumedBatch | None = None
        """The record for which the last read raised RecordDecodeError."""
        self._batch: AnyBatch | None = None
        self._put_back = put_back

    def begin_read(self) -> None:
        """Mark every record that the program has received as processed, because it is asking for more."""
        self.in_progress.clear()
        self.undecodable = None

    def iterate(self, batch: AnyBatch) -> None:
        """Start reading a batch record by record."""
        self._batch, self.records = batch, iter(batch.records())

    def is_iterating(self, reader: PartitionReader) -> bool:
        """Return whether the batch that the application is iterating over came from this partition reader."""
        return self._batch is not None and self._batch.source is reader.mark

    def position(self, reader: PartitionReader) -> int:
        """Return the offset of the next record that the program will receive from a partition."""
        batch, records = self._batch, self.records  # The thread of a blocking consumer may replace both.
        if batch is not None and batch.source is reader.mark and (left := length_hint(records)):
            return batch.offsets[len(batch) - left]
        return reader.position

    def processed_position(self, reader: PartitionReader) -> int:
        """Return the offset before which the program has processed all records of a partition."""
        position, partition = self.position(reader), reader.topic_partition
        current = self._current_record().get(partition)
        return min(position, self.in_progress.get(partition, position) if current is None else current)

    def forget(self, partition: TopicPartition) -> None:
        """Forget the records that the program has received from a partition, after a seek."""
        self.in_progress.pop(partition, None)
        if self.undecodable is not None and self.undecodable.topic_partition == partition:
            self.undecodable = None

    def put_back_records(self) -> bool:
        """Return the unread records of the batch that is being iterated over to their partition's buffer.
        Returns False if there are none.
        """
        if self._batch is None:
            return False
        self.in_progress |= self._current_record()
        left, batch = length_hint(self.records), self._batch
        self._batch, self.records = None, iter(())
        if batch is None or not left:
            return False
        self._put_back(batch.split(batch.offsets[len(batch) - left])[1])
        return True

    def put_back_all(self) -> bool:
        """Return every record that was taken from the fetch buffer, but not given to the application yet, to
        its partition's buffer. The result is True if the batch that was being iterated over had unread
        records.
        """
        return self.put_back_records()

    def drop_records(self) -> int:
        """Discard the unread records of the batch that is being iterated over, and return their number."""
        left = length_hint(self.records)
        self._batch, self.records = None, iter(())
        return left

    def _current_record(self) -> dict[TopicPartition, int]:
        """Return {partition: offset} for the record that the application received last. The result is empty
        unless the application is iterating over a batch record by record.
        """
        batch, records = self._batch, self.records
        if batch is None or (left := length_hint(records)) >= len(batch):
            return {}
        return {batch.topic_partition: batch.offsets[len(batch) - left - 1]}
