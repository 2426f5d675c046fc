"""The columns of a topic: their names and types, inferred from a sample of records. No I/O.

The types and the inference rules are those of the Parquet sinks, with one exception: a field that holds only
numbers never becomes a text column, because numbers stored as text compare and sort wrongly.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from functools import partial
from typing import Any

import pyarrow as pa

from streamkeep.datatypes.arrow_values import arrow_type
from streamkeep.datatypes.columns import CONVERSION_ERRORS, common_type, converter, kind_of
from streamkeep.datatypes.values import as_text, decode_object, encode, quote_non_finite
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

MAX_INFERRED_FIELDS = 1_000
"""The most JSON fields that become inferred columns. Without a limit, records whose field names are data,
such as user ids, would produce a huge number of columns.
"""
RECORD_COLUMNS = ("_partition", "_offset", "_timestamp", "_key", "_value", "_headers")
TIMESTAMP = pa.timestamp("ms", "UTC")
HEADERS = pa.list_(pa.struct({"name": pa.string(), "value": pa.binary()}))

_BYTES_TYPES = {"text": pa.string(), "binary": pa.binary()}
_DECIMAL_DIGITS = 38
_NUMERIC_KINDS = {"integer", "long", "double", "decimal", "non-finite"}
_NON_FINITE = ("NaN", "Infinity", "-Infinity")
_BELOW_MICROSECONDS = re.compile(r":\d\d[.,]\d{6}0*[1-9]")


@dataclass(frozen=True, slots=True)
class Field:
    """A field of the records' JSON objects, and the type of its column."""

    name: str
    type: str
    is_declared: bool
    is_unknown: bool = False
    """Whether the sample had only nulls in this field, in which case its type, "text", is a guess."""

    @property
    def arrow_type(self) -> pa.DataType:
        # Arrow cannot filter its JSON extension type.
        return pa.string() if self.type == "json" else arrow_type(self.type)

    def converter(self) -> Callable[[Any], Any]:
        """Return a function that converts a non-null JSON value to this column's type, or raises one of
        CONVERSION_ERRORS.

        If the user declared the type, the function also parses text such as "12". If a numeric type was
        inferred, it accepts only numbers that the type represents exactly.
        """
        if self.is_unknown:
            return _text_unless_number
        if self.type == "timestamp":
            return _exact_timestamp
        if not self.is_declared and self.type.startswith("decimal"):
            return partial(_exact_decimal, converter(self.type))
        if self.is_declared or self.type not in ("integer", "double"):
            return converter(self.type)
        return _exact_integer if self.type == "integer" else _exact_double


@dataclass(frozen=True, slots=True)
class Columns:
    """The Arrow schema of a topic's table, and the JSON field from which each column is read. Record metadata
    columns such as `_offset` have no field.
    """

    schema: pa.Schema
    fields: Mapping[str, Field]


class Sample:
    """Infers a table's columns from the JSON types that occur in a sample of records.

    `declared` maps field names to types that replace the inferred ones. An unknown type raises ValueError.
    """

    def __init__(self, declared: Mapping[str, str] | None) -> None:
        if not isinstance(declared, Mapping | None):
            raise TypeError("columns takes a mapping from names to types, such as {'delay': 'double'}")
        self._declared = dict(declared or {})
        self._bytes_types = {name: self._declared.pop(name, "") for name in ("_key", "_value")}
        for name, column_type in self._bytes_types.items():
            if column_type and column_type not in _BYTES_TYPES:
                raise ValueError(f"columns: {name} must be text or binary, not {column_type!r}")
        for column_type in self._declared.values():
            converter(column_type)
        self._kinds: defaultdict[str, set[str]] = defaultdict(set)
        self._scales: defaultdict[str, int] = defaultdict(int)
        """The largest number of digits after the decimal point, by field."""

    def add(self, keys: Iterable[bytes | None], values: Iterable[bytes | None]) -> None:
        """Add the keys and values of records to the sample. A value that is not a JSON object contributes no
        fields.
        """
        present = list(filter(None, values))
        for name, column in (("_key", filter(None, keys)), ("_value", present)):
            if not self._bytes_types[name] and not all(map(_is_utf8, column)):
                self._bytes_types[name] = "binary"
        kinds = self._kinds
        for value in present:
            with suppress(ValueError):
                for name, item in parse_object(value).items():
                    if len(kinds) < MAX_INFERRED_FIELDS or name in kinds:
                        kinds[name].add(_kind(item))
                        if type(item) is Decimal:
                            self._scales[name] = max(self._scales[name], _scale(item))

    def is_conclusive(self) -> bool:
        """Return whether the sample is enough to infer the columns: it has at least one JSON field, and the
        type of every field is known.
        """
        return bool(self._kinds) and not any(map(self._is_unknown, self._kinds))

    def _is_unknown(self, name: str) -> bool:
        return name not in self._declared and self._kinds.get(name) == {"null"}

    def _warn_of_wrong_case(self) -> None:
        sampled = {name.lower(): name for name in self._kinds if name not in self._declared}
        for name in self._declared:
            if name not in self._kinds and (similar := sampled.get(name.lower())):
                _logger.warning(
                    "no sampled record has the declared field %r; field names are case-sensitive, so did "
                    "you mean %r?",
                    name,
                    similar,
                )

    def columns(self) -> Columns:
        """Return the table's columns: the JSON fields in the order in which they first appeared, the declared
        fields that never appeared, and then RECORD_COLUMNS.
        """
        self._warn_of_wrong_case()
        inferred = {name: _inferred_type(kinds, self._scales[name]) for name, kinds in self._kinds.items()}
        types = inferred | self._declared
        fields = {
            column: Field(name, types[name], name in self._declared, self._is_unknown(name))
            for name, column in _column_names(list(types)).items()
        }
        key, value = (_BYTES_TYPES[each or "text"] for each in self._bytes_types.values())
        record_types = (pa.int32(), pa.int64(), TIMESTAMP, key, value, HEADERS)
        schema = pa.schema(
            {column: field.arrow_type for column, field in fields.items()}
            | dict(zip(RECORD_COLUMNS, record_types, strict=True))
        )
        return Columns(schema.with_metadata(_pandas_metadata(fields)), fields)


def parse_object(data: bytes) -> dict[str, Any]:
    """Parse a JSON object, with fractions as Decimal. Raises ValueError if `data` is anything else.

    Bare NaN and infinities, which Python's json module writes although they are not JSON, become strings.
    """
    try:
        return decode_object(data)
    except ValueError:
        return decode_object(quote_non_finite(data))


def fitting_type(value: Any) -> str:
    """Return a column type that holds the value exactly, with "text" as the last resort."""
    column_type = _inferred_type({_kind(value)}, _scale(value) if type(value) is Decimal else 0)
    try:
        converter(column_type)(value)
    except CONVERSION_ERRORS:
        return "text"
    return column_type


def _kind(value: Any) -> str:
    """Return the narrowest column type that holds a JSON value exactly. A number that fits neither a 64-bit
    integer nor a double is "decimal", and NaN or an infinity is "non-finite".
    """
    if (kind := kind_of(value)) != "text":
        return kind
    if type(value) in (int, Decimal):
        return "decimal"
    return "non-finite" if value in _NON_FINITE else "text"


def _scale(number: Decimal) -> int:
    return max(0, -int(number.as_tuple().exponent))


def _inferred_type(kinds: set[str], scale: int) -> str:
    """Return the column type for a field whose sampled values were of these `kinds`. NaN and infinities count
    as doubles if the field has other numbers, and otherwise as text.

    Numbers that fit neither an integer nor a double get the widest decimal type. If that is too narrow as
    well, reading the field raises ColumnError.
    """
    kinds = kinds - {"null"}
    if kinds <= {"non-finite"}:
        return "text"
    common = common_type({"double" if each == "non-finite" else each for each in kinds})
    if common == "text" and kinds <= _NUMERIC_KINDS:
        return f"decimal({_DECIMAL_DIGITS},{min(scale, _DECIMAL_DIGITS)})"
    return common


def _column_names(names: list[str]) -> dict[str, str]:
    """Return a dict from JSON field name to unique column name. A name that is already taken, ignoring case,
    gets a numeric suffix.
    """
    taken, reserved = {"", *RECORD_COLUMNS}, {name.lower() for name in names}
    columns = {}
    for name in names:
        column, number = name, 0
        while column.lower() in taken or (number and column.lower() in reserved):
            number += 1
            column = f"{name}_{number}"
        taken.add(column.lower())
        columns[name] = column
    return columns


def _pandas_metadata(fields: Mapping[str, Field]) -> dict[str, bytes]:
    """Return Arrow schema metadata that makes pandas use nullable integer and boolean types. Without it, a
    single null turns an integer column into floats, which lose digits.
    """
    nullable = {"integer": ("int64", "Int64"), "boolean": ("bool", "boolean")}
    columns = [
        {"name": name, "field_name": name, "pandas_type": types[0], "numpy_type": types[1], "metadata": None}
        for name, field in fields.items()
        if (types := nullable.get(field.type))
    ]
    return {"pandas": encode({"index_columns": [], "column_indexes": [], "columns": columns})}


def _is_utf8(data: bytes) -> bool:
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True


def _text_unless_number(value: Any) -> str:
    """Convert a value to text, for a column whose type is unknown because the sample had only nulls. Raises
    ValueError for a number, which would compare and sort wrongly as text.
    """
    if type(value) in (int, Decimal):
        raise ValueError("a number")
    return as_text(value)


def _exact_integer(value: Any) -> int:
    if type(value) not in (int, Decimal) or not -(2**63) <= value < 2**63 or value != int(value):
        raise ValueError("not a 64-bit integer")
    return int(value)


def _exact_double(value: Any) -> float:
    if type(value) is Decimal:
        text = str(value)
        if repr(double := float(text)) == text:
            return double
    if kind_of(value) not in ("integer", "double") and value not in _NON_FINITE:
        raise ValueError("the value is not a number that a double holds exactly")
    return float(value)


def _exact_decimal(convert: Callable[[Any], Any], value: Any) -> Any:
    if type(value) not in (int, Decimal):
        raise ValueError("not a number")
    return convert(value)


def _exact_timestamp(value: Any) -> Any:
    if isinstance(value, str) and _BELOW_MICROSECONDS.search(value):
        raise ValueError("the timestamp is more precise than a microsecond")
    return converter("timestamp")(value)
