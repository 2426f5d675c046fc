"""Validates the records of a `send_many` call and slices them into batches.

The records stay in columns (one list of values, one of keys, and so on), which is faster than handling them
one by one.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import groupby
from operator import itemgetter
from typing import TypeVar

from streamkeep.producer.arguments import (
    HeadersArgument,
    check_lengths,
    check_size,
    checked_column,
    checked_timestamps,
    header_pairs,
    headers_size,
    record_size,
)
from streamkeep.producer.batch import ENTRY_OVERHEAD_BYTES, Batch, Headers
from streamkeep.producer.delivery import Span
from streamkeep.producer.record import ProducerRecord

T = TypeVar("T")


class Columns:
    """Records of one `send_many` call, stored as columns. `inputs` holds each record's index in the caller's
    arguments.
    """

    # `by_partition` splits the records by partition before they are appended to batches.

    __slots__ = (
        "_header_sizes",
        "_lengths",
        "headers",
        "inputs",
        "keys",
        "timestamps_ms",
        "total_bytes",
        "values",
    )

    def __init__(
        self,
        values: Sequence[bytes | None],
        keys: Sequence[bytes | None] | None,
        headers: Mapping[int, Headers],
        timestamps_ms: Sequence[int] | int,
        inputs: Sequence[int],
    ) -> None:
        self.values = values
        self.keys = keys
        self.headers = headers
        self.timestamps_ms = timestamps_ms
        self.inputs = inputs
        self._lengths = [_lengths(column) for column in (values, keys) if column is not None]
        self._header_sizes = _header_sizes(headers, len(values)) if headers else []
        self.total_bytes = self.size(0, len(values))

    def __len__(self) -> int:
        return len(self.values)

    def size(self, start: int, stop: int) -> int:
        """Return the number of bytes that the records from index `start` up to `stop` take in a batch."""
        size = 0
        for lengths in self._lengths:
            size += sum(lengths[start:stop]) + ENTRY_OVERHEAD_BYTES * (stop - start)
        return size + sum(self._header_sizes[start:stop])

    def fit(self, start: int, room: int, most: int) -> tuple[int, int]:
        """Choose up to `most` records from index `start` that fit in `room` bytes, and return (count, size in
        bytes). The count may be 0, and is not always the largest possible.
        """
        count = min(len(self) - start, room * len(self) // self.total_bytes, most)
        while count > 0:
            size = self.total_bytes if count == len(self) else self.size(start, start + count)
            if size <= room:
                return count, size
            count = min(count - 1, count * room // size)
        return 0, 0

    def append_to(self, batch: Batch, start: int, count: int, size: int) -> Span:
        """Append `count` records, starting at index `start`, to an open batch that has room for their `size`
        bytes. Returns where in the batch they were placed.
        """
        stop = start + count
        timestamps_ms = self.timestamps_ms
        first = batch.extend(
            self.values[start:stop],
            None if self.keys is None else self.keys[start:stop],
            {i - start: self.headers[i] for i in range(start, stop) if i in self.headers}
            if self.headers
            else {},
            timestamps_ms if isinstance(timestamps_ms, int) else timestamps_ms[start:stop],
            size,
        )
        return Span(batch.receipt, first, self.inputs[start:stop])

    def by_partition(self, partition_of: Callable[[bytes], int | None]) -> list[tuple[int | None, Columns]]:
        """Group the records by the partition of their key. Returns (partition, records) pairs, where the
        partition is None for records that may go to any partition.
        """
        # The order of the pairs keeps unkeyed records from being reordered relative to keyed ones.
        keys = self.keys
        if keys is None:
            return [(None, self)]
        numbers = [None if key is None else partition_of(key) for key in keys]
        return [(number, self._pick(found)) for number, found in indexes_by_partition(numbers)]

    def _pick(self, indexes: list[int]) -> Columns:
        """Return the records at these indexes."""
        if len(indexes) == len(self):
            return self
        timestamps_ms = self.timestamps_ms
        return Columns(
            _pick(self.values, indexes),
            None if self.keys is None else _pick(self.keys, indexes),
            {new: self.headers[old] for new, old in enumerate(indexes) if old in self.headers}
            if self.headers
            else {},
            timestamps_ms if isinstance(timestamps_ms, int) else _pick(timestamps_ms, indexes),
            _pick(self.inputs, indexes),
        )


def indexes_by_partition(numbers: Sequence[int | None]) -> list[tuple[int | None, list[int]]]:
    """Group record indexes by partition, given each record's partition in `numbers`. Returns (partition,
    indexes) pairs.

    A partition of None means that the record may go to any partition. To keep such records in order with the
    others, the input is first split wherever it changes between None and a number, and each part is grouped
    separately. A partition can therefore appear in several pairs.
    """
    everything: Sequence[int] = range(len(numbers))
    runs: Iterable[Iterable[int]] = (everything,)
    if None in numbers:
        runs = (run for _, run in groupby(everything, lambda index: numbers[index] is None))
    groups: list[tuple[int | None, list[int]]] = []
    for run in runs:
        found: dict[int | None, list[int]] = {}
        for index in run:
            found.setdefault(numbers[index], []).append(index)
        groups += found.items()
    return groups


def checked_columns(
    values: Sequence[bytes | None],
    keys: Sequence[bytes | None] | None,
    headers: Sequence[HeadersArgument | None] | None,
    timestamps_ms: Sequence[int] | int,
    max_record_bytes: int,
    *,
    inputs: Sequence[int] | None = None,
) -> Columns:
    """Validate the arguments of `send_many` and return them as `Columns`.

    `inputs` gives each record's index in the original call, if these are only some of its records. Raises
    TypeError, ValueError or BatchTooLargeError if any record cannot be sent.
    """
    check_lengths(len(values), keys, headers, timestamps_ms)
    values = checked_column("value", values)
    keys = None if keys is None else checked_column("key", keys)
    times_ms = checked_timestamps(timestamps_ms)
    pairs = _checked_headers(headers or ())
    columns = Columns(values, keys, pairs, times_ms, range(len(values)) if inputs is None else inputs)
    if columns.total_bytes > max_record_bytes:
        for index, value in enumerate(values):
            check_size(record_size(value, keys[index] if keys else None, pairs.get(index)), max_record_bytes)
    return columns


def columns_of(
    records: Sequence[ProducerRecord[bytes, bytes]],
    inputs: Sequence[int],
    now_ms: int,
    max_record_bytes: int,
) -> Columns:
    """Validate records of one topic and convert them to `Columns`. `inputs` gives each record's index in the
    `send_many` call. Raises TypeError, ValueError or BatchTooLargeError if any record cannot be sent.
    """
    return checked_columns(
        [record.value for record in records],
        [record.key for record in records] if any(record.key is not None for record in records) else None,
        [record.headers for record in records],
        [now_ms if record.timestamp_ms is None else record.timestamp_ms for record in records],
        max_record_bytes,
        inputs=inputs,
    )


def _lengths(column: Sequence[bytes | None]) -> list[int]:
    try:
        return list(map(len, column))  # type: ignore[arg-type]  # None has no length, and is rare
    except TypeError:
        return [0 if item is None else len(item) for item in column]


def _pick(column: Sequence[T], indexes: list[int]) -> Sequence[T]:
    return itemgetter(*indexes)(column) if len(indexes) > 1 else [column[indexes[0]]]


def _checked_headers(headers: Sequence[HeadersArgument | None]) -> dict[int, Headers]:
    """Validate each record's headers and return them by record index. Consecutive records that share one
    headers object, such as the rows of a database transaction, are validated only once.
    """
    checked, previous = {}, None
    for index, given in enumerate(headers):
        if given:
            if given is not previous:
                previous, pairs = given, header_pairs(given)
            checked[index] = pairs
    return checked


def _header_sizes(headers: Mapping[int, Headers], count: int) -> list[int]:
    sizes, previous = [0] * count, None
    for index, pairs in headers.items():
        if pairs is not previous:
            previous, size = pairs, headers_size(pairs)
        sizes[index] = size
    return sizes
