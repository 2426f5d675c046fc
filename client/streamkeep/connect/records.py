"""The data that connectors and the runtime exchange."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from itertools import groupby, repeat
from operator import length_hint
from typing import Any, Generic, NamedTuple, TypeVar, overload

from streamkeep.datatypes.field_changes import NO_CHANGES, FieldChanges
from streamkeep.datatypes.row_keys import key_columns

OffsetT = TypeVar("OffsetT")


class JsonKey(bytes):
    """A key that was decoded through a schema registry, and is therefore known to be JSON."""

    __slots__ = ()


@dataclass(slots=True)
class Record:
    """A record that a source yields or a sink receives. A value of None is a tombstone. For a sink,
    `timestamp_ms`, `partition` and `offset` are filled in. For a source, the timestamp defaults to the
    current time, and the key chooses the partition unless `partition` is set.
    """

    topic: str
    value: bytes | None
    key: bytes | None = None
    timestamp_ms: int | None = None
    headers: Sequence[tuple[str, bytes]] = ()
    partition: int | None = None
    offset: int | None = None

    def copy(self) -> Record:
        """Return a copy that can be modified, including its headers, without affecting this record."""
        headers = list(self.headers)
        return Record(
            self.topic, self.value, self.key, self.timestamp_ms, headers, self.partition, self.offset
        )


@dataclass(slots=True)
class DecodedRecord(Record):
    """A record that was decoded through a schema registry, and whose fields have other forms too."""

    key_changes: FieldChanges = NO_CHANGES
    value_changes: FieldChanges = NO_CHANGES

    @classmethod
    def of(cls, record: Record, key_changes: FieldChanges, value_changes: FieldChanges) -> DecodedRecord:
        contents = record.topic, record.value, record.key, record.timestamp_ms, record.headers
        return cls(*contents, record.partition, record.offset, key_changes, value_changes)

    def copy(self) -> DecodedRecord:
        return replace(self, headers=list(self.headers))


@dataclass(slots=True)
class ColumnarRecords(Sequence[Record]):
    """Records of one partition, stored as parallel lists. A Record is created each time that one is read.

    Creating them is most of the work of a sink that handles whole columns. Such a sink sets
    `accepts_columnar`, and reads them with `values_of` and the like.
    """

    topic: str
    partition: int
    values: list[bytes | None] = field(default_factory=list)
    keys: list[bytes | None] = field(default_factory=list)
    timestamps_ms: list[int] = field(default_factory=list)
    headers: list[Sequence[tuple[str, bytes]]] = field(default_factory=list)
    offsets: list[int] = field(default_factory=list)

    def __len__(self) -> int:
        return len(self.offsets)

    def __iter__(self) -> Iterator[Record]:
        *contents, offsets = self._columns()
        return map(Record, repeat(self.topic), *contents, repeat(self.partition), offsets)

    @overload
    def __getitem__(self, at: int) -> Record: ...

    @overload
    def __getitem__(self, at: slice) -> ColumnarRecords: ...

    def __getitem__(self, at: int | slice) -> Record | ColumnarRecords:
        if isinstance(at, slice):
            return ColumnarRecords(self.topic, self.partition, *(each[at] for each in self._columns()))
        value, key, timestamp_ms, headers, offset = (each[at] for each in self._columns())
        return Record(self.topic, value, key, timestamp_ms, headers, self.partition, offset)

    def __delitem__(self, at: slice) -> None:
        for each in self._columns():
            del each[at]

    def _columns(self) -> tuple[list[Any], ...]:
        return self.values, self.keys, self.timestamps_ms, self.headers, self.offsets


@dataclass(slots=True)
class Batch(Generic[OffsetT]):
    """Records from a source, and the offset from which to resume after them. Both are committed atomically.

    The offset is any JSON value up to 512 KiB. `rejected` lists unreadable input for the dead-letter topic,
    each item with the reason.

    A `partial` batch is committed together with the next non-partial batch, which must follow within
    `transaction_timeout_s`. Its offset is ignored, unless the source has `incremental_offsets`, in which case
    its changes are stored too.

    Committing records with a new offset resets the task's retry count and backoff. Set `is_preliminary` to
    prevent that for a batch that only leads up to the work that may keep failing.
    """

    records: Sequence[Record]
    offset: OffsetT
    _: KW_ONLY
    partial: bool = False
    rejected: Sequence[tuple[Record, str]] = ()
    is_preliminary: bool = False


@dataclass(frozen=True, slots=True)
class TopicSpec:
    """The configuration for creating a missing topic. The connector's `[new_topics]` table overrides it."""

    partitions: int = 1
    settings: Mapping[str, str] = field(default_factory=dict)


class Columns(NamedTuple):
    """All the fields that some records of a topic have, according to a table, a header row or a schema."""

    topic: str
    types: tuple[tuple[str, str], ...]
    """The name and the kind of each, in order. The kind may be empty."""
    table: str = ""
    """The database table, if the records come from one."""
    aliases: frozenset[str] = frozenset()
    """The earlier names by which transforms still find fields."""
    record_name: str = ""
    """What their schema calls the records, if it does."""


class Partition(NamedTuple):
    """A partition that a sink reads.

    `topic_id` identifies the topic: a mirrored topic has the same id as its source, and a topic that is
    deleted and created again has a new one.
    """

    topic: str
    number: int
    topic_id: str


class Range(NamedTuple):
    """A range of offsets in one partition, from `start` up to but not including `end`. Some of the offsets
    may have no record."""

    partition: Partition
    start: int
    end: int


def size_of(records: Sequence[Record]) -> int:
    """Return the total size in bytes of the records' keys and values. A key or value that has no length, such
    as None, counts as zero.
    """
    if isinstance(records, ColumnarRecords):
        return total_length(records.values) + total_length(records.keys)
    return sum([length_hint(each.value) + length_hint(each.key) for each in records])


def total_length(column: Sequence[bytes | None]) -> int:
    return sum(map(len, filter(None, column)))


def values_of(records: Sequence[Record]) -> Sequence[bytes | None]:
    return records.values if isinstance(records, ColumnarRecords) else [each.value for each in records]


def headers_of(records: Sequence[Record]) -> Sequence[Sequence[tuple[str, bytes]]]:
    return records.headers if isinstance(records, ColumnarRecords) else [each.headers for each in records]


def keys_of(records: Sequence[Record]) -> Sequence[bytes | None]:
    return records.keys if isinstance(records, ColumnarRecords) else [each.key for each in records]


def offsets_of(records: Sequence[Record]) -> Sequence[int | None]:
    return records.offsets if isinstance(records, ColumnarRecords) else [each.offset for each in records]


def partitions_of(records: Sequence[Record]) -> Sequence[int | None]:
    if isinstance(records, ColumnarRecords):
        return [records.partition] * len(records)
    return [each.partition for each in records]


def timestamps_of(records: Sequence[Record]) -> Sequence[int]:
    """Return the timestamps in milliseconds, with 0 for a record that has none."""
    if isinstance(records, ColumnarRecords):
        return records.timestamps_ms
    return [each.timestamp_ms or 0 for each in records]


def runs_of(items: Iterable[object]) -> Iterator[slice]:
    """Yield the place of each run of equal items."""
    start = 0
    for _, run in groupby(items):
        yield slice(start, start := start + len(list(run)))


def are_rows(records: Sequence[Record]) -> bool:
    """Return whether a batch is from Streams' `to_rows`, which publishes the type of every string."""
    return bool(records and key_columns(records[0].headers))
