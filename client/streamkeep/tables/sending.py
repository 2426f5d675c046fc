"""Sends the rows of an Arrow stream as records with JSON values."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Protocol

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

import streamkeep
from streamkeep import blocking
from streamkeep.datatypes.arrow_values import json_values
from streamkeep.datatypes.times import EPOCH, MILLISECOND, TimeError, read_instant
from streamkeep.datatypes.values import encode, excerpt, key_of
from streamkeep.tables.columns import HEADERS, RECORD_COLUMNS
from streamkeep.tables.decoding import as_bytes
from streamkeep.tables.topic_table import TopicTable

_CHUNK_ROWS = 16_384
_UNNAMED_INDEX = re.compile(r"__index_level_\d+__")
"""The column that pandas adds for an index without a name, which a filtered DataFrame has."""


class ArrowStream(Protocol):
    """Anything with Arrow's stream interface, such as a DataFrame, a pyarrow table or a DuckDB relation."""

    def __arrow_c_stream__(self, requested_schema: Any = None) -> Any: ...


def send_table(
    producer: blocking.Producer | blocking.Transaction,
    topic: str,
    table: ArrowStream,
    *,
    key: str | Sequence[str] | None = None,
    timestamp: str | None = None,
) -> int:
    """Send each row as a JSON object, wait until all are acknowledged, and return their number.

    `key` names the column whose value is the record's key, or several columns, which make a JSON object.
    `timestamp` names the column with the record's time. They default to `_key` and `_timestamp`, if the table
    has them, and `_headers` becomes the headers. The columns `_key`, `_timestamp`, `_headers`, `_partition`,
    `_offset` and `_value` are left out of the JSON; other key and timestamp columns stay in it. Times become
    ISO 8601, NaN becomes null, and decimals keep their digits. The values of a `TopicTable` are sent
    unchanged, so they keep the fields that have no column.

    The producer must not have serializers. Raises ValueError for a row that cannot be sent, and the error of
    the first delivery that fails. Earlier rows may have been stored by then; pass a transaction to send all
    or none.
    """
    if isinstance(producer, streamkeep.Producer | streamkeep.Transaction):  # type: ignore[unreachable]
        raise TypeError(
            "send_table takes a blocking producer; with asyncio, use `await send_table_async(...)`"
        )
    encoder, pending = _Encoder(table, key, timestamp), None
    with encoder.noting_progress():
        while chunk := encoder.next_chunk():
            deliveries = producer.send_many(topic, chunk.values, **chunk.options)
            encoder.rows_sent += len(chunk.values)
            if pending is not None:
                pending.result()
            pending = deliveries
        if pending is not None:
            pending.result()
    return encoder.rows_sent


async def send_table_async(
    producer: streamkeep.Producer | streamkeep.Transaction,
    topic: str,
    table: ArrowStream,
    *,
    key: str | Sequence[str] | None = None,
    timestamp: str | None = None,
) -> int:
    """Like `send_table`, for an asyncio producer. The table is read and encoded in another thread."""
    if isinstance(producer, blocking.Producer | blocking.Transaction):  # type: ignore[unreachable]
        raise TypeError("send_table_async takes an asyncio producer; with a blocking one, use send_table")
    encoder, pending = await asyncio.to_thread(_Encoder, table, key, timestamp), None
    with encoder.noting_progress():
        while chunk := await asyncio.to_thread(encoder.next_chunk):
            deliveries = await producer.send_many(topic, chunk.values, **chunk.options)
            encoder.rows_sent += len(chunk.values)
            if pending is not None:
                await pending
            pending = deliveries
        if pending is not None:
            await pending
    return encoder.rows_sent


@dataclass(frozen=True, slots=True)
class _Chunk:
    """A chunk of encoded rows, as the arguments for one call of the producer's `send_many`."""

    values: list[bytes | None]
    options: dict[str, Any]


class _Encoder:
    """Reads a table and encodes it a chunk at a time."""

    def __init__(self, table: ArrowStream, key: str | Sequence[str] | None, timestamp: str | None) -> None:
        reader = _reader(table)
        names = reader.schema.names
        self.rows_sent = 0
        self._key = (key,) if isinstance(key, str) else tuple(key or ())
        if key is None and "_key" in names:
            self._key = ("_key",)
        self._timestamp = "_timestamp" if timestamp is None and "_timestamp" in names else timestamp
        if len(set(names)) < len(names):
            raise ValueError(f"two columns have the same name, among {excerpt(', '.join(names))}")
        for name in (*self._key, self._timestamp):
            if name is not None and name not in names:
                raise ValueError(f"the table has no column {name!r}; it has {excerpt(', '.join(names))}")
        self._fields = [
            name for name in names if name not in RECORD_COLUMNS and not _UNNAMED_INDEX.match(name)
        ]
        if isinstance(table, TopicTable):  # Send `_value`, because it may have fields that lack a column.
            self._fields = []
        if not self._fields and "_value" not in names:
            raise ValueError("the table has no columns to send")
        self._batches = (
            batch.slice(start, _CHUNK_ROWS) for batch in reader for start in range(0, len(batch), _CHUNK_ROWS)
        )

    @contextmanager
    def noting_progress(self) -> Iterator[None]:
        """Add a note to any error raised in the block, saying how many rows the producer had accepted."""
        try:
            yield
        except Exception as error:
            error.add_note(f"The producer had accepted the first {self.rows_sent} rows of the table.")
            raise

    def next_chunk(self) -> _Chunk | None:
        """Encode the next rows, or return None at the end."""
        if (batch := next(self._batches, None)) is None:
            return None
        options: dict[str, Any] = {"keys": self._keys(batch), "timestamps_ms": self._timestamps_ms(batch)}
        if "_headers" in batch.schema.names:
            rows = batch["_headers"].cast(HEADERS).to_pylist()
            options["headers"] = [[(each["name"], each["value"]) for each in row or ()] for row in rows]
        return _Chunk(self._values(batch), options)

    def _values(self, batch: pa.RecordBatch) -> list[bytes | None]:
        """Encode each row's fields as a JSON record value.

        Two special cases allow a topic that was read as a table to be copied to another topic. A
        `TopicTable`, or a table without field columns, sends its `_value` column. A row whose `_value` and
        fields are all null becomes a tombstone.
        """
        if not self._fields:
            return list(map(as_bytes, _column(batch, "_value")))
        columns = [_column(batch, name) for name in self._fields]
        rows = [dict(zip(self._fields, row, strict=True)) for row in zip(*columns, strict=True)]
        try:
            values: list[bytes | None] = list(map(encode, rows))
        except (TypeError, msgspec.EncodeError):
            raise self._unencodable(rows) from None
        if "_value" in batch.schema.names:
            for index in pc.indices_nonzero(batch["_value"].is_null()).to_pylist():
                if all(value is None for value in rows[index].values()):
                    values[index] = None
        return values

    def _unencodable(self, rows: list[dict[str, Any]]) -> ValueError:
        for number, row in enumerate(rows, self.rows_sent):
            for name, value in row.items():
                try:
                    encode(value)
                except (TypeError, msgspec.EncodeError):
                    return ValueError(f"row {number}: column {name!r} has a value that JSON cannot represent")
        raise AssertionError("a row could not be encoded as JSON, although each of its values could")

    def _keys(self, batch: pa.RecordBatch) -> list[bytes | None] | None:
        if not self._key:
            return None
        rows = zip(*(_column(batch, name) for name in self._key), strict=True)
        return [
            row[0]
            if len(row) == 1 and isinstance(row[0], bytes)
            else key_of(dict(zip(self._key, row, strict=True)), self._key)
            for row in rows
        ]

    def _timestamps_ms(self, batch: pa.RecordBatch) -> list[int] | None:
        if self._timestamp is None:
            return None
        column = batch[self._timestamp]
        if pa.types.is_timestamp(column.type) and not column.null_count:
            in_ms = column.cast(pa.timestamp("ms", column.type.tz), safe=column.type.unit == "s")
            return list(in_ms.cast(pa.int64()).to_pylist())
        times_ms: list[int] = []
        for value in _column(batch, self._timestamp):
            try:
                times_ms.append((read_instant(value) - EPOCH) // MILLISECOND)
            except TimeError as error:
                row = self.rows_sent + len(times_ms)
                raise ValueError(
                    f"row {row}: {excerpt(value)} in column {self._timestamp!r} {_without_setting(error)}"
                ) from None
        return times_ms


def _reader(table: ArrowStream) -> pa.RecordBatchReader:
    """Return an Arrow reader for the table. Raises ValueError if the table cannot be sent as JSON records
    without losing or misreading data.
    """
    if not hasattr(table, "__arrow_c_stream__"):
        raise TypeError(f"expected a DataFrame or another Arrow stream, not {type(table).__name__}")
    _refuse_zoned_times(table)
    try:
        reader = pa.RecordBatchReader.from_stream(table)
    except pa.ArrowInvalid as error:
        if "non-struct" not in str(error):
            raise
        raise ValueError("expected a table, not a single column; convert a Series with to_frame()") from None
    for column in reader.schema:
        if _UNNAMED_INDEX.match(column.name) and not pa.types.is_integer(column.type):
            raise ValueError(
                "the DataFrame's index has no name; send it with rename_axis('name'), or leave it out with "
                "reset_index(drop=True)"
            )
        if getattr(column.type, "extension_name", "") == "pandas.period":
            raise ValueError(
                f"column {column.name!r} has periods (pandas Period values); convert them to times or to text"
            )
    return _with_range_index(reader)


def _refuse_zoned_times(table: Any) -> None:
    """Raise ValueError for a DuckDB relation with a TIMETZ, whose zone DuckDB omits from the Arrow stream."""
    if type(table).__name__ != "DuckDBPyRelation":
        return
    for name, column_type in zip(table.columns, table.types, strict=True):
        if "TIME WITH TIME ZONE" in str(column_type):
            raise ValueError(
                f"column {name!r} has TIMETZ values, which would lose their zone; cast them to VARCHAR"
            )


def _with_range_index(reader: pa.RecordBatchReader) -> pa.RecordBatchReader:
    """Return a reader that includes a DataFrame's named `RangeIndex` as a column. pandas exports such an
    index only as metadata, so it would otherwise be lost.
    """
    indexes = (reader.schema.pandas_metadata or {}).get("index_columns", ())
    index = next((each for each in indexes if isinstance(each, dict) and each["name"] is not None), None)
    if index is None or (name := str(index["name"])) in reader.schema.names:
        return reader
    table, numbers = reader.read_all(), range(index["start"], index["stop"], index["step"])
    if len(table) != len(numbers):  # The metadata has outlived a filter; pyarrow ignores it as well.
        return table.to_reader()
    return table.append_column(name, pa.array(numbers, pa.int64())).to_reader()


def _without_setting(error: TimeError) -> str:
    """Return the message of a timestamp parsing error, with its advice adapted for tables. The original
    advises setting `time_format`, which only connectors have.
    """
    return re.sub(r"; set time_format.*", "; convert the column to times", str(error))


def _iso_duration(interval: pa.MonthDayNano) -> str:
    """Format an SQL interval as an ISO 8601 duration. If its months, days and seconds have different signs,
    each keeps its own sign.
    """
    sign = -1 if max(interval) <= 0 and any(interval) else 1
    months, days, nanoseconds = (sign * part for part in interval)
    seconds = f"{Decimal(nanoseconds).scaleb(-9).normalize():f}"
    date = (f"{months}M" if months else "") + (f"{days}D" if days else "")
    return f"{'-' if sign < 0 else ''}P{date}" + (f"T{seconds}S" if nanoseconds or not date else "")


def _column(batch: pa.RecordBatch, name: str) -> list[Any]:
    array = batch[name]
    if pa.types.is_dictionary(array.type) and pa.types.is_temporal(array.type.value_type):
        array = array.dictionary_decode()
    if pa.types.is_floating(array.type):
        array = array.cast(pa.float64())
        array = pc.if_else(pc.is_nan(array), None, array)
    if pa.types.is_duration(array.type):  # With pandas, nanoseconds would become a type that msgspec rejects.
        try:
            array = array.cast(pa.duration("us"))
        except pa.ArrowInvalid:
            raise ValueError(f"column {name!r} has a duration that microseconds cannot represent") from None
    if pa.types.is_interval(array.type):
        return [None if each is None else _iso_duration(each) for each in array.to_pylist()]
    return json_values(array)
