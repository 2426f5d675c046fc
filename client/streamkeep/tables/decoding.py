"""Converts batches of records to Arrow, parsing only the fields that are wanted. No I/O.

Each value is parsed on its own, so that an error can name the bad record, and malformed JSON cannot misalign
the following rows. A column whose values already have the right Python type is converted in one call; others
are converted value by value.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from copy import copy
from decimal import Decimal
from itertools import chain, repeat
from operator import attrgetter
from types import NoneType
from typing import Any, Literal

import msgspec
import pyarrow as pa
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.columns import CONVERSION_ERRORS
from streamkeep.datatypes.values import encode, excerpt
from streamkeep.serializers import Serializer
from streamkeep.tables.columns import Columns, Field, Sample, fitting_type, parse_object
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

OnError = Literal["raise", "null"]
Batch = ConsumedBatch[Any, Any]

TOMBSTONE = pa.field("\x1ftombstone", pa.bool_())
"""A hidden column that says whether a record is a tombstone. A query can use it to drop deleted keys, instead
of loading the much larger value column to test for null.
"""

_NATIVE_TYPES = {"text": {str, NoneType}, "integer": {int, NoneType}, "boolean": {bool, NoneType}}
_UNSUPPORTED_IN_STRUCTS = re.compile(r'["\\\x00-\x1f]')
_UNKNOWN = "unknown"
_PARSE_ERRORS = (ValueError, msgspec.DecodeError, RecursionError, ArithmeticError)


class ColumnError(ValueError):
    """Raised when a record does not fit the columns of its table.

    `field` is the name of the column that does not fit: a JSON field's name, "_key" or "_value". It is empty
    if the value cannot be parsed at all. `problem` is the error message without its advice on how to fix it.
    """

    topic: str
    partition: int
    offset: int
    field: str
    problem: str

    def __init__(  # noqa: PLR0917 - exceptions are copied by their positional arguments
        self, topic: str, partition: int, offset: int, field: str, reason: str, fitting_type: str = "text"
    ) -> None:
        super().__init__(topic, partition, offset, field, reason, fitting_type)
        self._fitting_type = fitting_type
        self.topic, self.partition, self.offset, self.field = topic, partition, offset, field
        self.problem = f"topic {topic}, partition {partition}, offset {offset}: {reason}"

    @property
    def fitting_type(self) -> str:
        """A column type that the user could declare in order to read the offending value."""
        return "binary" if self.field in ("_key", "_value") else self._fitting_type

    def __str__(self) -> str:
        declare = (
            f"columns={ {self.field: self.fitting_type} } to keep such values, or " if self.field else ""
        )
        return f'{self.problem}. Pass {declare}on_error="null" to read them as null.'


class Decoder:
    """Converts batches of records to Arrow. `columns` describes the whole table, and `schema` selects the
    columns to produce.
    """

    def __init__(
        self, columns: Columns, schema: pa.Schema, on_error: OnError, serializer: Serializer[Any] | None
    ) -> None:
        self.records_nulled = 0
        """The number of records so far with a field that did not fit its column and was read as null."""
        self.first_error: ColumnError | None = None
        self._schema = schema
        self._on_error = on_error
        self._serializer = serializer
        self._fields = {name: columns.fields[name] for name in schema.names if name in columns.fields}
        self._names = [field.name for field in self._fields.values()]
        self._attributes = {name: f"field{number}" for number, name in enumerate(self._names)}
        has_fast_path = not any(map(_UNSUPPORTED_IN_STRUCTS.search, self._names))
        self._row = msgspec.defstruct(
            "Row",
            [(attribute, Any, None) for attribute in self._attributes.values()],
            rename={attribute: name for name, attribute in self._attributes.items() if has_fast_path},
            gc=False,
        )
        fast = msgspec.json.Decoder(self._row, float_hook=Decimal)
        self._parse_fast: Callable[[bytes], Any] = fast.decode if has_fast_path else self._parse
        self._errors: dict[int, tuple[str, str, str]] = {}
        """The rows of the current batches that do not fit their columns. Each maps to the field's name, the
        reason, and a column type that would hold the value.
        """

    def decode(self, batches: Sequence[Batch]) -> pa.RecordBatch:
        """Return one row for each record. Raises ColumnError, unless `on_error` is "null"."""
        self._errors = {}
        values = list(chain.from_iterable(batch.values for batch in batches))
        if (serializer := self._serializer) and (self._fields or "_value" in self._schema.names):
            data = self._each(values, lambda raw: as_bytes(serializer.decode(raw)), "", serializer.name)
        else:
            data = values
        rows = self._rows(data) if self._fields else []
        arrays = []
        for column in self._schema:
            if column.name in self._fields:
                arrays.append(self._field_array(self._fields[column.name], rows))
            elif column.name in ("_key", "_value"):
                arrays.append(self._bytes_array(column, keys_of(batches) if column.name == "_key" else data))
            else:
                items = chain.from_iterable(map(_METADATA[column.name], batches))
                arrays.append(pa.array(list(items), column.type))
        if self._errors:
            self._report(batches)
        return pa.record_batch(arrays, schema=self._schema)

    def warn_of_nulls(self) -> None:
        """Log a warning with the number of records whose values did not match their column types and were
        replaced by nulls, if there were any.
        """
        if self.records_nulled and self.first_error:
            _logger.warning(
                "%d of the records did not fit their columns and were read with nulls; "
                "the first mismatch is in %s",
                self.records_nulled,
                self.first_error.problem,
            )

    def _rows(self, values: list[bytes | None]) -> list[Any]:
        parse, nulls = self._parse_fast, self._row()
        with suppress(*_PARSE_ERRORS):
            return [nulls if value is None else parse(value) for value in values]
        return [nulls if row is None else row for row in self._each(values, self._parse, "", "a JSON object")]

    def _parse(self, value: bytes) -> Any:
        return self._row(*map(parse_object(value).get, self._names))

    def _field_array(self, field: Field, rows: list[Any]) -> pa.Array:
        values = list(map(attrgetter(self._attributes[field.name]), rows))
        if set(map(type, values)) <= _NATIVE_TYPES.get(field.type, set()):
            with suppress(OverflowError):
                return pa.array(values, field.arrow_type)
        wanted = _UNKNOWN if field.is_unknown else field.type
        return pa.array(self._each(values, field.converter(), field.name, wanted), field.arrow_type)

    def _bytes_array(self, column: pa.Field, values: list[bytes | None]) -> pa.Array:
        with suppress(pa.ArrowInvalid):
            return pa.array(values, pa.binary()).cast(column.type)
        return pa.array(self._each(values, bytes.decode, column.name, "UTF-8 text"), column.type)

    def _each(self, values: list[Any], convert: Callable[[Any], Any], field: str, wanted: str) -> list[Any]:
        """Apply `convert` to the values that are not None. A value that cannot be converted becomes None, and
        is recorded as an error in `field`. `wanted` names the expected type, for the error message.
        """
        converted: list[Any] = []
        for value in values:
            try:
                converted.append(None if value is None else convert(value))
            except (*CONVERSION_ERRORS, RecursionError) as error:
                if len(converted) not in self._errors:
                    is_numeric = wanted in (_UNKNOWN, "integer", "double") or wanted.startswith("decimal")
                    fitting = fitting_type(value) if is_numeric and type(value) in (int, Decimal) else "text"
                    self._errors[len(converted)] = field, _reason(field, value, wanted, error), fitting
                converted.append(None)
        return converted

    def _report(self, batches: Sequence[Batch]) -> None:
        row = min(self._errors)
        details = self._errors[row]
        for batch in batches:
            if row < len(batch):
                error = ColumnError(batch.topic, batch.partition, batch.offsets[row], *details)
                break
            row -= len(batch)
        if self._on_error == "raise":
            raise error
        self.first_error = self.first_error or error
        self.records_nulled += len(self._errors)


def _reason(field: str, value: Any, wanted: str, error: Exception) -> str:
    shown = excerpt(value[:100].decode(errors="backslashreplace") if isinstance(value, bytes) else value)
    if not field:
        return f"the value {shown} cannot be read as {wanted} ({error})"
    if wanted == _UNKNOWN:
        return f"field {excerpt(field)} is the number {shown}, but it had only nulls in the sample"
    detail = f" ({error})" if wanted in ("timestamp", "date") else ""
    kind = "the string " if isinstance(value, str) else ""
    return f"field {excerpt(field)} is {kind}{shown}, which does not fit the type {wanted}{detail}"


_METADATA: dict[str, Callable[[Batch], Iterable[Any]]] = {
    "_partition": lambda batch: repeat(batch.partition, len(batch)),
    "_offset": attrgetter("offsets"),
    "_timestamp": attrgetter("timestamps_ms"),
    "_headers": lambda batch: (list(batch.headers.get(index, ())) for index in range(len(batch))),
    TOMBSTONE.name: lambda batch: (value is None for value in batch.values),
}


def keys_of(batches: Iterable[Batch]) -> list[Any]:
    """Return the key of each record, or None where it has none."""
    return list(chain.from_iterable(batch.keys or repeat(None, len(batch)) for batch in batches))


def as_bytes(value: Any) -> bytes | None:
    """Return a deserialized key or value as bytes: text as UTF-8, and objects as JSON."""
    if value is None or isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, Message):
        value = MessageToDict(
            value,
            always_print_fields_with_no_presence=True,
            preserving_proto_field_name=True,
            unquote_int64_if_possible=True,
        )
    elif hasattr(value, "model_dump_json"):
        return str(value.model_dump_json()).encode()
    return encode(value)


def check_on_error(on_error: str) -> None:
    if on_error not in ("raise", "null"):
        raise ValueError(f'on_error must be "raise" or "null", not {on_error!r}')


def to_arrow(
    batches: ConsumedBatch[Any, Any] | Iterable[ConsumedBatch[Any, Any]],
    *,
    columns: Mapping[str, str] | None = None,
    on_error: OnError = "raise",
) -> pa.RecordBatch:
    """Convert one or more of a consumer's batches to Arrow. It does no I/O, so asyncio programs can call it.

    The columns and options are those of `TopicTable`, except that types are inferred from these records
    alone. Declare the fields in `columns` if they must have the same type in every call. Keys and values that
    the consumer has deserialized are converted to JSON. Raises ColumnError.
    """
    check_on_error(on_error)
    sample = Sample(columns)
    raw = [_serialized(batch) for batch in ([batches] if isinstance(batches, ConsumedBatch) else batches)]
    for batch in raw:
        sample.add(batch.keys or (), batch.values)
    inferred = sample.columns()
    decoder = Decoder(inferred, inferred.schema, on_error, None)
    result = decoder.decode(raw)
    decoder.warn_of_nulls()
    return result


def _serialized(batch: Batch) -> Batch:
    serialized = copy(batch)
    serialized.keys = None if batch.keys is None else list(map(as_bytes, batch.keys))
    serialized.values = list(map(as_bytes, batch.values))
    return serialized
