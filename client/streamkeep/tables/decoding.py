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
from functools import partial
from itertools import chain, repeat
from operator import attrgetter
from types import NoneType
from typing import Any, Literal, cast

import msgspec
import pyarrow as pa

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.arrow_values import arrow_array
from streamkeep.datatypes.columns import CONVERSION_ERRORS, Conversion
from streamkeep.datatypes.declarations import JSON, MAX_DECIMAL_DIGITS, NULL, TEXT, ColumnType, decimal_type
from streamkeep.datatypes.inference import type_of
from streamkeep.datatypes.oddities import all_fit, declarable, widened
from streamkeep.datatypes.values import decode_leniently, excerpt
from streamkeep.tables.columns import BINARY, RECORD_TYPE, Columns, Field, Sample, column_keys
from streamkeep.tables.formats import Formats, Types, as_bytes
from streamkeep.tables.frame_losses import RoundedIntegers
from streamkeep.tables.notices import MAX_NAMED, Notice, addition_notice, missed_notice
from streamkeep.tables.unsampled import FallbackWatch, position_of
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

OnError = Literal["raise", "null"]
Batch = ConsumedBatch[Any, Any]

TOMBSTONE = pa.field("\x1ftombstone", pa.bool_())
"""A hidden column that says whether a record is a tombstone. A query can use it to drop deleted keys, instead
of loading the much larger value column to test for null.
"""

STORED_KEY = pa.field("\x1fkey", pa.binary())
"""A hidden column with the key's bytes, by which compaction tells keys apart however `_key` is read."""

_ISO_TYPES = ("date", "timestamp", "local_timestamp")
"""The types whose usual text Arrow parses, much faster than Python and as strictly."""
_NATIVE_TYPES = {"text": {str, NoneType}, "integer": {int, NoneType}, "boolean": {bool, NoneType}}
_UNSUPPORTED_IN_STRUCTS = re.compile(r'["\\\x00-\x1f]')
_PARSE_ERRORS = (ValueError, msgspec.DecodeError, RecursionError, ArithmeticError)
_MAX_DEFERRED_ERRORS = 50_000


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
    _remedy: Notice | None = None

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


def remedy_of(error: ColumnError) -> Notice:
    """Return the error's problem, with a declaration that keeps the kind of its column."""
    return error._remedy or Notice(error.problem)


class Decoder:
    """Converts batches of records to Arrow. `columns` describes the whole table, and `schema` selects the
    columns to produce. With `is_whole`, the reader expects whole records, so fields that have no column are
    looked for and reported. With `skips_replaced`, a record that does not fit is an error only if it is still
    the last of its key when `finish` is called.
    """

    def __init__(
        self,
        columns: Columns,
        schema: pa.Schema,
        on_error: OnError,
        *,
        is_whole: bool = False,
        skips_replaced: bool = False,
    ) -> None:
        self.records_nulled = 0
        """The number of records so far with a field that did not fit its column and was read as null."""
        self.first_error: ColumnError | None = None
        self._schema, self._on_error, self._is_whole = schema, on_error, is_whole
        self._formats, self._key = columns.formats, columns.key
        self._fields = {name: columns.fields[name] for name in schema.names if name in columns.fields}
        parsed = columns.fields if is_whole else self._fields
        self._names = list(dict.fromkeys(field.name for field in parsed.values()))
        self._attributes = {name: f"field{number}" for number, name in enumerate(self._names)}
        has_fast_path = not any(map(_UNSUPPORTED_IN_STRUCTS.search, self._names))
        self._row = msgspec.defstruct(
            "Row",
            [(attribute, Any, None) for attribute in self._attributes.values()],
            rename={attribute: name for name, attribute in self._attributes.items() if has_fast_path},
            forbid_unknown_fields=is_whole,
            gc=False,
        )
        fast = msgspec.json.Decoder(self._row, float_hook=Decimal)
        self._parse_fast: Callable[[bytes], Any] = fast.decode if has_fast_path else self._parse
        self._errors: dict[int, tuple[str, str, str, Any]] = {}
        """The rows of the current batches that do not fit their columns. Each maps to the field's name, the
        reason, a column type that would hold the value, and the value.
        """
        self._missed: dict[str, str] = {}
        """The first fields that had no column, each with a type for it, and the paths of missed members."""
        self._incomplete: dict[str, str] = {}
        """The declarations that would read the fields whose members were missed."""
        self._completed = {field.name: field.notice for field in self._fields.values() if field.notice}
        """The warnings for the fields whose type adds something to their times."""
        self._topic, self._skips_replaced = "", skips_replaced
        self._deferred: dict[tuple[int, bytes | None], ColumnError] = {}
        """The errors of the records that are the latest so far, by partition and key."""
        self._watch = FallbackWatch(columns, schema.names, is_whole=is_whole)

    def decode(self, batches: Sequence[Batch]) -> pa.RecordBatch:
        """Return one row for each record. Raises ColumnError, unless `on_error` is "null"."""
        self._errors, self._topic = {}, batches[0].topic if batches else self._topic
        values = list(chain.from_iterable(batch.values for batch in batches))
        rows = self._rows(values) if self._fields or self._is_whole else []
        arrays, of_fields = [], []
        for column in self._schema:
            if field := self._fields.get(column.name):
                cells = list(map(attrgetter(self._attributes[field.name]), rows))
                arrays.append(self._array(field, cells))
                of_fields.append((field, arrays[-1]))
                self._watch.add_values(field, batches, cells, arrays[-1])
            elif column.name == "_key":
                arrays.append(self._key_array(list(chain.from_iterable(map(column_keys, batches)))))
            elif column.name == "_value":
                arrays.append(self._bytes_array(column, self._value_bytes(values)))
            elif column.name == RECORD_TYPE:
                names = self._each(values, self._formats.record_type, "", "a registered schema")
                arrays.append(pa.array(names, column.type))
            else:
                items = chain.from_iterable(map(_METADATA[column.name], batches))
                arrays.append(pa.array(list(items), column.type))
        self._watch.add_records(batches, values, of_fields)
        if self._skips_replaced and self._on_error == "raise":
            self._defer_errors(batches)
        elif self._errors:
            self._report(batches)
        return pa.record_batch(arrays, schema=self._schema)

    def finish(self) -> None:
        """Raise ColumnError if the last record of some key did not fit."""
        if self._deferred:
            raise next(iter(self._deferred.values()))

    def notices(self) -> list[Notice]:
        """Return the warnings about the rows so far, such as values read as null and fields left out."""
        notices = [*self._completed.values(), *self._watch.notices()]
        if self.records_nulled and self.first_error:
            notices.append(
                Notice(
                    f"{self.records_nulled} of the records did not fit their columns and were read with "
                    f"nulls; the first mismatch is in {self.first_error.problem}"
                )
            )
        if self._missed:
            notice = missed_notice(self._topic, dict(self._missed))
            notices.append(Notice(notice.problem, {**notice.columns, **self._incomplete}))
        return notices

    def _rows(self, values: list[bytes | None]) -> list[Any]:
        parse, nulls = self._parse_fast, self._row()
        if self._formats.are_json(values):
            with suppress(*_PARSE_ERRORS):
                if all(values):
                    return list(map(parse, cast("list[bytes]", values)))
                return [nulls if value is None else parse(value) for value in values]
        if not self._fields:  # No column depends on the values, so they need not be objects.
            is_encoded = not self._formats.are_json(values)
            for value in (each for each in values if each and (is_encoded or b"{" in each)):
                with suppress(*CONVERSION_ERRORS):
                    self._parse(value)
            return []
        wanted = self._formats.values.name if self._formats.values else "a JSON object"
        return [nulls if row is None else row for row in self._each(values, self._parse, "", wanted)]

    def _parse(self, value: bytes) -> Any:
        _, fields = self._formats.fields(value)
        if self._is_whole and len(self._missed) <= MAX_NAMED and not fields.keys() <= self._attributes.keys():
            for name, item in fields.items():
                if name not in self._attributes and name not in self._missed and item is not None:
                    self._missed[name] = str(self._fitting_type(item))
        return self._row(*map(fields.get, self._names))

    def _note_missed_member(self, field: str, path: str) -> None:
        if len(self._missed) <= MAX_NAMED:
            self._missed[path], self._incomplete[field] = "", str(JSON)

    def _array(self, field: Field, values: list[Any]) -> pa.Array:
        kind, python_types = field.type.kind, set(map(type, values))
        with suppress(OverflowError, pa.ArrowInvalid):
            if python_types <= _NATIVE_TYPES.get(kind, set()):
                return pa.array(values, field.arrow_type)
            if kind in _ISO_TYPES and python_types <= _NATIVE_TYPES["text"]:
                return pa.array(values, pa.string()).cast(field.arrow_type)
        conversion = Conversion(
            field.origin,
            on_unknown=partial(self._note_missed_member, field.name),
            on_zoneless=partial(self._note_missing_zone, field),
        )
        converted = self._each(values, conversion.to(field.type, field.name), field.name, field.type)
        return arrow_array(converted, field.type, in_table=True)

    def _note_missing_zone(self, field: Field) -> None:
        """Arrow refuses a time that lacks the zone of the others, so only the slow path meets one."""
        if field.origin == "inferred" and field.name not in self._completed:
            self._completed[field.name] = addition_notice(field.name, field.type, "the time zone UTC")

    def _key_array(self, keys: list[bytes | None]) -> pa.Array:
        key_type = self._key.type
        if key_type == BINARY or (key_type == TEXT and self._formats.keys is None):
            return self._bytes_array(self._schema.field("_key"), keys)

        def read(key: bytes) -> Any:
            column_type, value = self._formats.key(key)
            if column_type is not None:
                return value
            is_json = key_type.children or key_type.kind in ("json", "boolean")
            return decode_leniently(value) if is_json else value.decode()

        return self._array(self._key, self._each(keys, read, "_key", key_type))

    def _value_bytes(self, values: list[bytes | None]) -> list[bytes | None]:
        if self._formats.values is None or self._formats.are_json(values):
            return values
        return self._each(values, self._formats.value_bytes, "", self._formats.values.name)

    def _bytes_array(self, column: pa.Field, values: list[bytes | None]) -> pa.Array:
        with suppress(pa.ArrowInvalid):
            return pa.array(values, pa.binary()).cast(column.type)
        return pa.array(self._each(values, bytes.decode, column.name, "UTF-8 text"), column.type)

    def _each(
        self, values: list[Any], convert: Callable[[Any], Any], field: str, wanted: ColumnType | str
    ) -> list[Any]:
        """Apply `convert` to the values that are not None. A value that cannot be converted becomes None, and
        is recorded as an error in `field`. `wanted` is the expected type, for the error message.
        """
        converted: list[Any] = []
        for value in values:
            try:
                converted.append(None if value is None else convert(value))
            except (*CONVERSION_ERRORS, RecursionError) as error:
                if len(converted) not in self._errors:
                    reason = _reason(field, value, wanted, error)
                    self._errors[len(converted)] = field, reason, str(self._replacement(wanted, value)), value
                converted.append(None)
        return converted

    def _replacement(self, wanted: ColumnType | str, value: Any) -> ColumnType:
        """Return a type to declare instead of `wanted`, so that `value` and the other values fit."""
        if isinstance(wanted, str):
            return TEXT
        if wanted.children:
            return JSON
        if wanted.size and value in ("NaN", "Infinity", "-Infinity"):
            return ColumnType("double")
        if wanted.size and isinstance(value, str):
            with suppress(ArithmeticError):
                return _holding(Decimal(value), exact=True)
        if wanted.kind in ("null", "integer", "double", "float", "decimal") and type(value) in (int, Decimal):
            return _holding(value, exact=wanted.size is not None)
        fitting = self._fitting_type(value)
        return fitting if fitting.kind == f"{wanted.kind}_ns" else TEXT

    def _fitting_type(self, value: Any) -> ColumnType:
        if isinstance(value, dict | list):
            return JSON
        return _holding(value, exact=False) if type(value) in (int, Decimal) else type_of(value)

    def _defer_errors(self, batches: Sequence[Batch]) -> None:
        if not self._errors and not self._deferred:
            return
        records = (
            (it.partition, *each) for it in batches for each in zip(keys_of([it]), it.values, strict=True)
        )
        for row, (partition, key, value) in enumerate(records):
            self._deferred.pop((partition, key), None)
            if row in self._errors and key is not None and value is not None:
                self._deferred[partition, key] = self._error(batches, row)
        if len(self._deferred) > _MAX_DEFERRED_ERRORS:
            self.finish()

    def _error(self, batches: Sequence[Batch], row: int) -> ColumnError:
        name, reason, fitting_type, value = self._errors[row]
        error = ColumnError(*(position := position_of(batches, row)), name, reason, fitting_type)
        if field := next((it for it in self._fields.values() if it.name == name), None):
            wider = declarable(widened(field.type, value))
            error._remedy = Notice(error.problem, {name: str(wider)}, not all_fit([(position, value)], wider))
        return error

    def _report(self, batches: Sequence[Batch]) -> None:
        error = self._error(batches, min(self._errors))
        if self._on_error == "raise":
            raise error
        self.first_error = self.first_error or error
        self.records_nulled += len(self._errors)


def _holding(number: Any, *, exact: bool) -> ColumnType:
    """Return a type that holds a number without loss, or else text. `exact` rules out double."""
    try:
        column_type = type_of(number)
        if exact:
            column_type = decimal_type(MAX_DECIMAL_DIGITS, max(0, -int(Decimal(number).as_tuple().exponent)))
        Conversion("declared").to(column_type)(number)
    except (*CONVERSION_ERRORS, KeyError):
        return TEXT
    return column_type


def _reason(field: str, value: Any, wanted: ColumnType | str, error: Exception) -> str:
    shown = excerpt(value[:100].decode(errors="backslashreplace") if isinstance(value, bytes) else value)
    if not field and not value.strip():
        return (
            f"the value is empty, as from a blank line in a producer's input, and cannot be read as {wanted}"
        )
    if not field:
        return f"the value {shown} cannot be read as {wanted} ({error})"
    if wanted == NULL:
        return f"field {excerpt(field)} is the number {shown}, but it had only nulls in the sample"
    has_detail = isinstance(wanted, ColumnType) and re.search("time|date|<", str(wanted))
    kind = "the string " if isinstance(value, str) else ""
    detail = f" ({error})" if has_detail else ""
    return f"field {excerpt(field)} is {kind}{shown}, which does not fit the type {wanted}{detail}"


_METADATA: dict[str, Callable[[Batch], Iterable[Any]]] = {
    "_partition": lambda batch: repeat(batch.partition, len(batch)),
    "_offset": attrgetter("offsets"),
    "_timestamp": attrgetter("timestamps_ms"),
    "_headers": lambda batch: (list(batch.headers.get(index, ())) for index in range(len(batch))),
    STORED_KEY.name: lambda batch: keys_of([batch]),
    TOMBSTONE.name: lambda batch: (value is None for value in batch.values),
}


def keys_of(batches: Iterable[Batch]) -> list[Any]:
    """Return the key of each record, or None where it has none."""
    return list(chain.from_iterable(batch.keys or repeat(None, len(batch)) for batch in batches))


def check_on_error(on_error: str) -> None:
    if on_error not in ("raise", "null"):
        raise ValueError(f'on_error must be "raise" or "null", not {on_error!r}')


def to_arrow(
    batches: ConsumedBatch[Any, Any] | Iterable[ConsumedBatch[Any, Any]],
    *,
    columns: Mapping[str, str] | None = None,
    types: Types | None = None,
    on_error: OnError = "raise",
) -> pa.RecordBatch:
    """Convert one or more of a consumer's batches to Arrow. It does no I/O, so asyncio programs can call it.

    The columns and options are those of `TopicTable`, except that types are inferred from these records
    alone. Declare the fields in `columns` if they must have the same type in every call. Keys and values that
    the consumer has deserialized are converted to JSON. Raises ColumnError.
    """
    check_on_error(on_error)
    sample = Sample(columns, Formats(types))
    raw = [_serialized(batch) for batch in ([batches] if isinstance(batches, ConsumedBatch) else batches)]
    for batch in raw:
        sample.add_batch(batch)
    inferred = sample.columns()
    decoder = Decoder(inferred, inferred.schema, on_error, is_whole=True)
    result = decoder.decode(raw)
    for notice in (*decoder.notices(), *RoundedIntegers(inferred, inferred.schema).notices(result)):
        _logger.warning("%s", notice)
    return result


def _serialized(batch: Batch) -> Batch:
    serialized = copy(batch)
    serialized.keys = None if batch.keys is None else list(map(as_bytes, batch.keys))
    serialized.values = list(map(as_bytes, batch.values))
    return serialized
