"""The records and columnar batches that a consumer returns."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from itertools import repeat
from typing import Generic

from streamkeep.serializers import K, V
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import CorruptDataError
from streamkeep_common.records import RecordColumns

Headers = Sequence[tuple[str, bytes]]
NO_HEADERS: Headers = ()


class Record(Generic[K, V]):
    """One consumed record. `timestamp_ms` counts from 1970-01-01 UTC. A value of None is a tombstone, whereas
    b"" is an ordinary empty value.
    """

    __slots__ = ("_batch", "key", "offset", "timestamp_ms", "value")

    def __init__(
        self, batch: ConsumedBatch[K, V], offset: int, timestamp_ms: int, key: K | None, value: V | None
    ) -> None:
        self._batch = batch
        self.offset = offset
        self.timestamp_ms = timestamp_ms
        self.key = key
        self.value = value

    @property
    def topic(self) -> str:
        return self._batch.topic_partition.topic

    @property
    def partition(self) -> int:
        return self._batch.topic_partition.partition

    @property
    def headers(self) -> Headers:
        """The (name, value) pairs in the order in which they were sent. A name may occur more than once."""
        return self._batch.headers_at(self.offset)

    @property
    def leader_epoch(self) -> int:
        """The epoch of the leader that stored the record."""
        return self._batch.leader_epoch

    def __repr__(self) -> str:
        return (
            f"Record({self._batch.topic_partition} offset={self.offset} timestamp_ms={self.timestamp_ms} "
            f"key={self.key!r} value={self.value!r})"
        )


class ConsumedBatch(Generic[K, V]):
    """Consumed records of one partition, stored as parallel lists (columns): a record has the same index in
    `offsets`, `timestamps_ms`, `keys` and `values`.

    `keys` is None if no record has a key. `headers` maps the index of each record that has headers to those
    headers. `finished` means that the consumer's serializers and interceptors have been applied, and `source`
    is for the consumer's internal use.
    """

    __slots__ = (
        "finished",
        "headers",
        "keys",
        "leader_epoch",
        "next_offset",
        "offsets",
        "size_bytes",
        "source",
        "timestamps_ms",
        "topic_partition",
        "values",
    )

    def __init__(  # noqa: PLR0917 - keyword arguments would double the cost of each batch
        self,
        topic_partition: TopicPartition,
        offsets: Sequence[int],
        timestamps_ms: Sequence[int],
        keys: Sequence[K | None] | None,
        values: Sequence[V | None],
        headers: Mapping[int, Headers],
        leader_epoch: int,
        next_offset: int,
        size_bytes: int,
        *,
        finished: bool = False,
        source: object = None,
    ) -> None:
        self.topic_partition = topic_partition
        self.offsets = offsets
        self.timestamps_ms = timestamps_ms
        self.keys = keys
        self.values = values
        self.headers = headers
        self.leader_epoch = leader_epoch
        self.next_offset = next_offset
        self.size_bytes = size_bytes
        self.finished = finished
        self.source = source

    @staticmethod
    def of(
        topic_partition: TopicPartition,
        columns: RecordColumns,
        *,
        next_offset: int,
        size_bytes: int,
        source: object = None,
    ) -> ConsumedBatch[bytes, bytes]:
        """Build a batch from decoded columns. Raises CorruptDataError if their lengths differ."""
        count = len(columns.offsets)
        keys = columns.keys
        if not count == len(columns.values) == len(columns.timestamps_ms) or (
            keys is not None and len(keys) != count
        ):
            raise CorruptDataError(f"batch at offset {columns.base_offset}: its columns differ in length")
        return ConsumedBatch(
            topic_partition,
            columns.offsets,
            columns.timestamps_ms,
            keys,
            columns.values,
            columns.headers,
            columns.leader_epoch,
            next_offset,
            size_bytes,
            source=source,
        )

    @property
    def topic(self) -> str:
        return self.topic_partition.topic

    @property
    def partition(self) -> int:
        return self.topic_partition.partition

    def __len__(self) -> int:
        return len(self.values)

    def records(self) -> list[Record[K, V]]:
        """Return a `Record` object for each record in the batch."""
        keys = repeat(None) if self.keys is None else self.keys
        return list(map(Record, repeat(self), self.offsets, self.timestamps_ms, keys, self.values))

    def headers_at(self, offset: int) -> Headers:
        """Return the headers of the record at an offset in this batch."""
        if not self.headers:
            return NO_HEADERS
        return self.headers.get(bisect_left(self.offsets, offset), NO_HEADERS)

    def split(self, offset: int) -> tuple[ConsumedBatch[K, V], ConsumedBatch[K, V]]:
        """Return the records before `offset` and those from it on. Either part may be empty."""
        index = bisect_left(self.offsets, offset)
        return self._part(0, index, offset, 0), self._part(
            index, len(self), self.next_offset, self.size_bytes
        )

    def _headers_from(self, start: int, stop: int) -> dict[int, Headers]:
        """Return the headers of the records from index `start` up to `stop`, as a mapping from each record's
        index within that slice to its headers.
        """
        if stop - start < len(self.headers):
            return {i - start: self.headers[i] for i in range(start, stop) if i in self.headers}
        return {i - start: headers for i, headers in self.headers.items() if start <= i < stop}

    def _part(self, start: int, stop: int, next_offset: int, size_bytes: int) -> ConsumedBatch[K, V]:
        return ConsumedBatch(
            self.topic_partition,
            offsets=self.offsets[start:stop],
            timestamps_ms=self.timestamps_ms[start:stop],
            keys=None if self.keys is None else self.keys[start:stop],
            values=self.values[start:stop],
            headers=self._headers_from(start, stop),
            leader_epoch=self.leader_epoch,
            next_offset=next_offset,
            size_bytes=size_bytes,
            finished=self.finished,
            source=self.source,
        )
