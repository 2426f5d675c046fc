"""The columnar batch of records that operators pass to each other."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
from operator import itemgetter
from typing import Any, NamedTuple
from zlib import crc32

from msgspec import Struct
from msgspec.structs import replace

from streamkeep.datatypes.declarations import ColumnType
from streamkeep.streams.engine.step import Step
from streamkeep.topic_partition import TopicPartition

Headers = Sequence[tuple[str, bytes | None]]
COPIED = ("op", b"r")
"""The header of a row that the PostgreSQL source has copied. Updates have "u", and inserts "c"."""
TypedFields = Sequence[tuple[str, ColumnType, Any]]


def copy_of(headers: Headers) -> int:
    """Return a hash that identifies the copy of a table to which a record belongs, or 0."""
    if COPIED not in headers:
        return 0
    named = dict(headers)  # Unlike its time, a copy's name stays the same when it is resumed.
    return crc32(named.get("copy") or named.get("committed_ms") or b"unknown")


class Origin(NamedTuple):
    """The raw records that a batch was decoded from, kept for error messages and dead letters."""

    topic_partition: TopicPartition
    offsets: Sequence[int]
    keys: Sequence[bytes | None]
    values: Sequence[bytes | None]
    decode: Callable[[bytes], Any] | None = None
    """Decodes a value that is in an internal format. None for a source topic."""


class Correction(Struct):
    """Marks a batch of rows that changed code has computed again."""

    is_mixed: bool = False
    """Whether another version of the program may have computed a part of them. A row that fails is then not
    at fault, and keeps its earlier result instead of meeting the error policy."""
    failed: set[int] = set()
    """The original indexes of those rows. The batch's maker tries them again."""


class Columns(Struct):
    """A batch of records stored as parallel columns, with one index for each record. Operators share columns
    and never modify them."""

    keys: Sequence[Any]
    values: Sequence[Any]
    times: Sequence[int]
    watermarks: Sequence[int] | None = None
    """Each record's watermark: the greatest event time that its source partition had reached when it was
    read. None if the watermarks equal `times`.

    The watermark decides whether a record is late, so lateness depends only on the order within that
    partition.
    """
    headers: Sequence[Headers] | None = None
    origin: Origin | None = None
    rows: Sequence[int] | None = None
    """Each record's index in the fetched batch that it came from (`origin`), or None if all records still
    have their original indexes.
    """
    timestamps: Sequence[int] | None = None
    """The records' original timestamps, which serve as the event time of tombstones.

    They are kept only for a table whose event time otherwise comes from the record values.
    """
    typed: Sequence[TypedFields] | None = None
    """The name, published type and value of each record's fields, from before steps replaced its value."""
    reach: Container[Step] | None = None
    """The only steps that may receive these records, or None for all. Filling a join restricts it."""
    correction: Correction | None = None

    def __len__(self) -> int:
        return len(self.times)

    @property
    def postpones_failures(self) -> bool:
        return self.correction is not None and self.correction.is_mixed

    def with_keys(self, keys: Sequence[Any]) -> Columns:
        return replace(self, keys=keys)

    def with_values(self, values: Sequence[Any]) -> Columns:
        return replace(self, values=values)

    def row(self, index: int) -> int:
        """Return the position in the originally fetched batch (`origin`) of the record at `index`."""
        return index if self.rows is None else self.rows[index]

    def row_times(self) -> Sequence[int]:
        """Return the event time of each record in a batch of table updates. A tombstone has no value to
        extract an event time from, so its record timestamp is used.
        """
        if self.origin is None or self.timestamps is None:
            return self.times
        rows, values = map(self.row, range(len(self))), self.origin.values
        return [
            self.timestamps[row] if values[row] is None else time
            for row, time in zip(rows, self.times, strict=True)
        ]

    def take(self, indexes: Sequence[int]) -> Columns:
        """Return a batch of the records at these indexes, which may repeat."""
        pick = picker(indexes)
        return Columns(
            pick(self.keys),
            pick(self.values),
            pick(self.times),
            None if self.watermarks is None else pick(self.watermarks),
            None if self.headers is None else pick(self.headers),
            self.origin,
            indexes if self.rows is None else pick(self.rows),
            self.timestamps,
            None if self.typed is None else pick(self.typed),
            self.reach,
            self.correction,
        )


def picker(indexes: Sequence[int]) -> Callable[[Sequence[Any]], Sequence[Any]]:
    """Return a function that selects the items at these indexes from a column."""
    if len(indexes) > 1:
        return itemgetter(*indexes)
    return lambda column: [column[indexes[0]]] if indexes else []


def columns_of(rows: Sequence[tuple[Any, ...]]) -> Columns:
    """Build a batch from tuples of key, value and time, optionally followed by watermark and headers."""
    # `zip(*rows)` would make an iterator for each row, and so keep the garbage collector busy.
    width = len(rows[0]) if rows else 3
    columns: list[Any] = [tuple(map(itemgetter(index), rows)) for index in range(width)]
    return Columns(*columns)


def group_indexes(labels: Iterable[Any]) -> dict[Any, list[int]]:
    """Map each distinct label to the indexes at which it occurs in `labels`, in ascending order."""
    groups: dict[Any, list[int]] = {}
    for index, label in enumerate(labels):
        if label in groups:
            groups[label].append(index)
        else:
            groups[label] = [index]
    return groups


def map_column(
    function: Callable[..., Any], *columns: Sequence[Any]
) -> tuple[list[Any], dict[int, Exception]]:
    """Call `function` once for each row, with one argument from each column. Return the list of results, with
    None for rows that raised, and a dict of the exceptions by row index.

    For speed, the loop is `list.extend` over a `map` iterator. After an exception the same iterator continues
    with the next row, so no row is processed twice.
    """
    results: list[Any] = []
    errors: dict[int, Exception] = {}
    remaining = map(function, *columns)
    while len(results) < len(columns[0]):
        try:
            results.extend(remaining)
            if len(results) < len(columns[0]):
                raise RuntimeError(
                    "the function raised StopIteration; a function passed to a step must not, so check "
                    "its calls of next()"
                )
        except Exception as error:
            errors[len(results)] = error
            results.append(None)
    return results, errors
