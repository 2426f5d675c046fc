"""Maps column types to Arrow types, and Arrow arrays to JSON values. No I/O."""

from __future__ import annotations

import math
from collections.abc import Callable
from itertools import islice
from typing import Any

import msgspec
import pyarrow as pa

from streamkeep.datatypes.columns import decimal_size
from streamkeep.datatypes.values import as_text

_TYPES = {
    "text": pa.string(),
    "integer": pa.int64(),
    "double": pa.float64(),
    "boolean": pa.bool_(),
    "date": pa.date32(),
    "timestamp": pa.timestamp("us", "UTC"),
    "json": pa.json_(),
    "null": pa.null(),
}
_NOT_FINITE = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}


class _OutOfRange:
    """A placeholder for a date or time that Arrow cannot format. Encoding it as JSON fails, which rejects its
    row.
    """

    def __init__(self, text: str) -> None:
        self.text = text


def arrow_type(column_type: str) -> pa.DataType:
    """Return the Arrow type of a column type such as `integer` or `decimal(10,2)`."""
    return pa.decimal128(*size) if (size := decimal_size(column_type)) else _TYPES[column_type]


def json_objects(names: list[str], columns: list[pa.Array]) -> list[dict[str, Any]]:
    """Return the rows of these columns as dicts that can be encoded as JSON."""
    if len(set(names)) < len(names):
        raise ValueError("two columns have the same name")
    return [dict(zip(names, row, strict=True)) for row in zip(*map(json_values, columns), strict=True)]


def json_values(array: pa.Array) -> list[Any]:
    """Return the items of an array as values that can be encoded as JSON."""
    kind = array.type
    if pa.types.is_struct(kind):
        structs = json_objects([field.name for field in kind], array.flatten())
        return [
            each if valid else None for each, valid in zip(structs, array.is_valid().to_pylist(), strict=True)
        ]
    if pa.types.is_map(kind):
        maps = json_values(array.cast(pa.list_(pa.struct([kind.key_field, kind.item_field]))))
        return _each(maps, lambda pairs: {as_text(key): value for key, value in map(dict.values, pairs)})
    if pa.types.is_nested(kind):
        items = iter(json_values(array.flatten()))
        return _each(array.value_lengths().to_pylist(), lambda length: list(islice(items, length)))
    return _scalars(array)


def _scalars(array: pa.Array) -> list[Any]:
    """Convert an array of scalars to values for JSON. Times become strings, because Python's types would lose
    nanoseconds. NaN and infinities become strings, because JSON has no such numbers."""
    kind = array.type
    if pa.types.is_timestamp(kind):
        texts = array.cast(pa.timestamp(kind.unit)).cast(pa.string()).to_pylist()
        return _each(texts, lambda text: _in_range(text.replace(" ", "T") + ("Z" if kind.tz else "")))
    if pa.types.is_date(kind) or pa.types.is_time(kind):
        return _each(array.cast(pa.string()).to_pylist(), _in_range)
    values: list[Any] = array.to_pylist()
    if pa.types.is_floating(kind):
        return _each(values, lambda value: value if math.isfinite(value) else _NOT_FINITE[str(value)])
    if isinstance(kind, pa.JsonType):
        return _each(values, lambda text: msgspec.json.decode(text, type=msgspec.Raw))
    return values


def _in_range(text: str) -> str | _OutOfRange:
    """Return `text`, or an _OutOfRange if it is Arrow's "<value out of range: ...>" placeholder."""
    return _OutOfRange(text) if text.startswith("<") else text


def _each(values: list[Any], convert: Callable[[Any], object]) -> list[Any]:
    return [None if value is None else convert(value) for value in values]
