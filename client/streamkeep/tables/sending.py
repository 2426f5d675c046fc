"""Sends the rows of an Arrow stream as records with JSON values, or with a registered schema."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

import streamkeep
from streamkeep import blocking
from streamkeep import serializers as built_in
from streamkeep.datatypes.arrow_values import arrow_array, column_types, json_values, plain, raw_json
from streamkeep.datatypes.columns import CONVERSION_ERRORS, Conversion
from streamkeep.datatypes.declarations import JSON, TYPES_HEADER, ColumnType, parse_type, types_header
from streamkeep.datatypes.inference import is_evident
from streamkeep.datatypes.times import EPOCH, MILLISECOND, read_instant
from streamkeep.datatypes.values import decode, encode, excerpt, key_of
from streamkeep.tables.columns import HEADERS, RECORD_COLUMNS, RECORD_TYPE
from streamkeep.tables.formats import as_bytes
from streamkeep.tables.frame_losses import with_uuids
from streamkeep.tables.frames import UNNAMED_INDEX, ArrowStream, arrow_reader
from streamkeep.tables.schema_encoding import SchemaEncoder
from streamkeep.tables.topic_table import TopicTable, formats_of
from streamkeep_common.client_log import get_logger
from streamkeep_common.settings.moments import TimeError

if TYPE_CHECKING:
    from streamkeep.serializers.registry import RegistrySerializer

_logger = get_logger(__name__)

_CHUNK_ROWS = 16_384
_COPIED = ("_key", "_value", "_timestamp", "_headers")


def send_table(
    producer: blocking.Producer | blocking.Transaction,
    topic: str,
    table: ArrowStream,
    *,
    key: str | Sequence[str] | None = None,
    timestamp: str | None = None,
    columns: Mapping[str, str] | None = None,
    key_serializer: RegistrySerializer | None = None,
    value_serializer: RegistrySerializer | None = None,
) -> int:
    """Send each row as a JSON object, wait until all are acknowledged, and return their number.

    `key` names the column whose value is the record's key, or several columns, which make a JSON object.
    `timestamp` names the column with the record's time. They default to `_key` and `_timestamp`, if the table
    has them, and `_headers` becomes the headers. The columns `_key`, `_timestamp`, `_headers`, `_partition`,
    `_offset` and `_value` are left out of the JSON; other key and timestamp columns stay in it. Times become
    ISO 8601, NaN becomes null, and decimals keep their digits. The values of a `TopicTable` are sent
    unchanged, so they keep the fields that have no column; one with serializers sends what they decode.

    With a `RegistrySerializer` as `value_serializer`, each row is written with its Avro, Protobuf or JSON
    schema, exactly or not at all. A `key_serializer` gets the value of the column `key`, or a record of the
    columns if `key` is a list.

    Without a schema, the columns' types are published in the header `streamkeep.types`. `columns` converts
    columns to other types, as for `TopicTable`. Text declared as "json" is sent as that JSON, and a "double"
    keeps its NaN.

    The producer must not have serializers. Raises ValueError for a column or row that cannot be sent, and the
    error of the first delivery that fails. Earlier rows may have been stored by then; pass a transaction to
    send all or none.
    """
    if isinstance(producer, streamkeep.Producer | streamkeep.Transaction):  # type: ignore[unreachable]
        raise TypeError(
            "send_table takes a blocking producer; with asyncio, use `await send_table_async(...)`"
        )
    serializers = key_serializer, value_serializer
    encoder, pending = _Encoder(table, key, timestamp, columns, serializers), None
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
    columns: Mapping[str, str] | None = None,
    key_serializer: RegistrySerializer | None = None,
    value_serializer: RegistrySerializer | None = None,
) -> int:
    """Like `send_table`, for an asyncio producer. The table is read and encoded in another thread."""
    if isinstance(producer, blocking.Producer | blocking.Transaction):  # type: ignore[unreachable]
        raise TypeError("send_table_async takes an asyncio producer; with a blocking one, use send_table")
    serializers = key_serializer, value_serializer
    encoder, pending = await asyncio.to_thread(_Encoder, table, key, timestamp, columns, serializers), None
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


def _key_columns(key: str | Sequence[str] | None, names: Sequence[str]) -> tuple[str, ...]:
    if key is None:
        return ("_key",) if "_key" in names else ()
    return (key,) if isinstance(key, str) else tuple(key or ())


def _timestamp_column(timestamp: str | None, names: Sequence[str]) -> str | None:
    return "_timestamp" if timestamp is None and "_timestamp" in names else timestamp


def _value_columns(names: Sequence[str], *, has_schema: bool) -> list[str]:
    """Return the columns that become fields of the value, rather than describe the record or its row."""
    left_out = (*RECORD_COLUMNS, RECORD_TYPE) if has_schema else RECORD_COLUMNS
    return [name for name in names if name not in left_out and not UNNAMED_INDEX.match(name)]


def _in_chunks(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    """Cut the batches up, because one may be a whole table, and a chunk is encoded in memory."""
    return (each.slice(start, _CHUNK_ROWS) for each in batches for start in range(0, len(each), _CHUNK_ROWS))


class _Encoder:
    """Reads a table and encodes it a chunk at a time."""

    def __init__(
        self,
        table: ArrowStream,
        key: str | Sequence[str] | None,
        timestamp: str | None,
        columns: Mapping[str, str] | None,
        serializers: tuple[RegistrySerializer | None, RegistrySerializer | None] = (None, None),
    ) -> None:
        if not isinstance(columns, Mapping | None):
            raise TypeError("columns takes a mapping from names to types, such as {'address': 'json'}")
        declared = {name: parse_type(each) for name, each in (columns or {}).items()}
        reader, implied = (table, {}) if isinstance(table, TopicTable) else arrow_reader(table)
        names = reader.schema.names
        self.rows_sent = 0
        self._declared = implied | {name: it for name, it in declared.items() if name not in RECORD_COLUMNS}

        # Which columns make which part of a record.
        self._is_key_record = not isinstance(key, str | None)
        self._key = _key_columns(key, names)
        self._timestamp = _timestamp_column(timestamp, names)
        used = [name for name in (*self._key, self._timestamp, *self._declared) if name is not None]
        _check_names(names, used)
        self._fields = _value_columns(names, has_schema=serializers[1] is not None)

        # Their types, and what only their values can show.
        self._types = column_types(reader.schema) | self._declared
        self._unchecked_bytes = set() if isinstance(table, TopicTable) else self._binary_columns(declared)
        self._unchecked_keys = set(self._key) - self._declared.keys()
        self._nulled: set[str] = set()
        """The columns in which a NaN has been sent as null."""

        if isinstance(reader, TopicTable):  # Send `_value`, because it may have fields that lack a column.
            if self._declared:
                raise ValueError("a TopicTable is sent unchanged; to apply columns, send its to_arrow()")
            self._fields, reader = [], reader.batches(list(dict.fromkeys([*_COPIED, *used])))
        if not self._fields and "_value" not in names:
            raise ValueError("the table has no columns to send")
        self._batches = _in_chunks(reader)
        self._use_schemas(table, *serializers)

    def _binary_columns(self, declared: Mapping[str, ColumnType]) -> set[str]:
        """Return the undeclared columns whose bytes may be UUIDs. Of `_key`, only this can be declared."""
        names = {name for name in (*self._fields, *self._key) if self._types[name].contains("binary")}
        if "_key" in names & declared.keys() and declared["_key"].contains("uuid"):
            self._declared["_key"] = declared["_key"]
        return names - declared.keys()

    def _use_schemas(
        self, table: ArrowStream, keys: RegistrySerializer | None, values: RegistrySerializer | None
    ) -> None:
        if keys is not None and not self._key:
            raise ValueError("key_serializer needs a key; name its column with key=")
        self._key_schema = None if keys is None else SchemaEncoder(keys, "key")
        self._value_schema = None if values is None else SchemaEncoder(values, "value")
        if isinstance(table, TopicTable):
            if keys is None and self._key == ("_key",):
                _warn_of_decoded(formats_of(table).keys, "key")
            if values is None:
                _warn_of_decoded(formats_of(table).values, "value")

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
        columns = {name: self._column(batch, name) for name in self._fields}
        self._warn_of_uuids(batch, columns)
        values = self._values(batch, columns)
        if self._value_schema:
            values = self._value_schema.encode(values, self.rows_sent)
        return _Chunk(values, options | {"headers": self._headers(batch, columns)})

    def _warn_of_uuids(self, batch: pa.RecordBatch, columns: dict[str, list[Any]]) -> None:
        if not self._unchecked_bytes:
            return
        originals = batch["_value"].to_pylist() if "_value" in batch.schema.names else [None] * len(batch)
        for name in sorted(self._unchecked_bytes):
            rows = list(zip(columns.get(name) or self._column(batch, name), originals, strict=True))
            if (meant := with_uuids(self._types[name], rows)) != self._types[name]:
                self._unchecked_bytes.remove(name)
                _logger.warning(
                    "column %r seems to have UUIDs as 16 bytes, as Polars reads them, and bytes are not sent "
                    "as a UUID's text; pass columns=%s to send that text, or declare it as '%s' to keep them",
                    name,
                    {name: str(meant)},
                    self._types[name],
                )

    def _headers(self, batch: pa.RecordBatch, columns: dict[str, list[Any]]) -> list[Any] | None:
        """Return each row's headers, with the types of the fields.

        Headers cost every reader time, so most rows name only the types that their values do not show, and
        have no such header if there are none. The first and the last row name all types, for the columns
        that are mostly null.
        """
        own: list[Any] = [()] * len(batch)
        if "_headers" in batch.schema.names:
            rows = batch["_headers"].cast(HEADERS).to_pylist()
            own = [[(each["name"], each["value"]) for each in row or ()] for row in rows]
            if not columns:
                return own
            own = [[each for each in row if each[0] != TYPES_HEADER] for row in own]
        types = {name: self._types[name] for name in columns if self._types[name].kind != "any"}
        if not types or self._value_schema:
            return own
        hidden = {name: each for name, each in types.items() if not is_evident(each, columns[name])}
        usual, complete = [types_header(hidden)] if hidden else [], [types_header(types)]
        ends = (0, len(own) - 1)
        return [[*row, *(complete if index in ends else usual)] or None for index, row in enumerate(own)]

    def _column(self, batch: pa.RecordBatch, name: str) -> list[Any]:
        """Return a column's values for JSON. Raises ValueError, which names the first row that has none."""
        array = plain(batch[name])
        try:
            return self._json_values(name, array)
        except CONVERSION_ERRORS:
            for index in range(len(array)):
                try:
                    self._json_values(name, array.slice(index, 1))
                except CONVERSION_ERRORS as error:
                    declared = f" as {self._declared[name]}" if name in self._declared else ""
                    row = self.rows_sent + index
                    raise ValueError(
                        f"row {row}: column {name!r} cannot be sent{declared}: {error}"
                    ) from None
            raise

    def _json_values(self, name: str, array: pa.Array) -> list[Any]:
        if name in self._declared:
            return _converted(json_values(array), self._declared[name], is_json=array.type == pa.json_())
        if pa.types.is_floating(array.type):
            array = array.cast(pa.float64())
            if pc.any(is_nan := pc.is_nan(array)).as_py():
                array = pc.if_else(is_nan, None, array)
                if name not in self._nulled:
                    self._nulled.add(name)
                    _logger.warning(
                        "NaN in column %r is sent as null; declare it as 'double' to keep it", name
                    )
        return json_values(array)

    def _values(self, batch: pa.RecordBatch, columns: dict[str, list[Any]]) -> list[bytes | None]:
        """Encode each row's fields as a JSON record value.

        Two special cases allow a topic that was read as a table to be copied to another topic. A
        `TopicTable`, or a table without field columns, sends its `_value` column. A row whose `_value` and
        fields are all null becomes a tombstone.
        """
        if not self._fields:
            return list(map(as_bytes, self._column(batch, "_value")))
        rows = [dict(zip(self._fields, row, strict=True)) for row in zip(*columns.values(), strict=True)]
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
        columns = [self._column(batch, name) for name in self._key]
        for name, values in zip(self._key, columns, strict=True):
            self._refuse_whole_floats(name, values)
        if self._key_schema:
            return self._keys_with_schema(self._key_schema, columns)
        rows = zip(*columns, strict=True)
        return [
            row[0]
            if len(row) == 1 and isinstance(row[0], bytes)
            else key_of(dict(zip(self._key, row, strict=True)), self._key)
            for row in rows
        ]

    def _keys_with_schema(self, schema: SchemaEncoder, columns: list[list[Any]]) -> list[bytes | None]:
        records = [dict(zip(self._key, row, strict=True)) for row in zip(*columns, strict=True)]
        keys = records if self._is_key_record else columns[0]
        try:
            texts = [None if each is None else encode(each) for each in keys]
        except (TypeError, msgspec.EncodeError):
            raise self._unencodable(records) from None
        if self._key == ("_key",) and self._types["_key"].kind == "text":
            with suppress(ValueError):
                return schema.encode(texts, self.rows_sent)
            texts = list(map(as_bytes, keys))  # The text of a key that is not a string is its JSON.
        return schema.encode(texts, self.rows_sent)

    def _refuse_whole_floats(self, name: str, values: list[Any]) -> None:
        """Judge a key column by its first values. One empty cell makes pandas turn integers into floats."""
        if name in self._unchecked_keys and (keys := [each for each in values if each is not None]):
            self._unchecked_keys.remove(name)
            if all(isinstance(each, float) and each.is_integer() for each in keys):
                raise ValueError(
                    f"key column {name!r} has whole numbers as floats, and the key 7.0 is not the key 7; "
                    "declare it as 'integer', or as 'double' to keep these keys"
                )

    def _timestamps_ms(self, batch: pa.RecordBatch) -> list[int] | None:
        if self._timestamp is None:
            return None
        column = batch[self._timestamp]
        if pa.types.is_timestamp(column.type) and not column.null_count:
            in_ms = column.cast(pa.timestamp("ms", column.type.tz), safe=column.type.unit == "s")
            return list(in_ms.cast(pa.int64()).to_pylist())
        times_ms: list[int] = []
        for value in self._column(batch, self._timestamp):
            try:
                times_ms.append((read_instant(value) - EPOCH) // MILLISECOND)
            except TimeError as error:
                row = self.rows_sent + len(times_ms)
                raise ValueError(
                    f"row {row}: {excerpt(value)} in column {self._timestamp!r} {_without_setting(error)}"
                ) from None
        return times_ms


def _warn_of_decoded(serializer: object, part: str) -> None:
    if serializer not in (None, built_in.BYTES, built_in.STR, built_in.JSON):
        _logger.warning(
            "the TopicTable has a %(part)s_serializer, so the %(part)ss that it decodes are sent as JSON or "
            "text, not as they are stored; to copy the stored bytes, open it without serializers, or to "
            "write with a schema, pass %(part)s_serializer to send_table",
            {"part": part},
        )


def _check_names(names: list[str], used: list[str]) -> None:
    if len(set(names)) < len(names):
        raise ValueError(f"two columns have the same name, among {excerpt(', '.join(names))}")
    for name in used:
        if name not in names:
            raise ValueError(f"the table has no column {name!r}; it has {excerpt(', '.join(names))}")


def _converted(values: list[Any], declared: ColumnType, *, is_json: bool) -> list[Any]:
    """Convert a column's JSON values to a declared type. Raises one of CONVERSION_ERRORS."""
    if declared == JSON:
        return [raw_json(each) if isinstance(each, str) else each for each in values]
    convert = Conversion("declared").to(declared)
    parsed = [None if each is None else decode(bytes(each)) for each in values] if is_json else values
    return json_values(arrow_array([None if each is None else convert(each) for each in parsed], declared))


def _without_setting(error: TimeError) -> str:
    """Return the message of a timestamp parsing error, with its advice adapted for tables. The original
    advises setting `time_format`, which only connectors have.
    """
    return re.sub(r"; set time_format.*", "; convert the column to times", str(error))
