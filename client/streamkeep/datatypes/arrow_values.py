"""Maps between column types and Arrow types, and between Arrow arrays and values. No I/O."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from streamkeep.datatypes.declarations import (
    ANY,
    MAX_DEPTH,
    ColumnType,
    decimal_type,
    list_type,
    map_type,
    struct_type,
)
from streamkeep.datatypes.ticks import interval_text
from streamkeep.datatypes.values import as_text, with_quoted_floats

_TYPES = {
    "text": pa.string(),
    "integer": pa.int64(),
    "double": pa.float64(),
    "float": pa.float32(),
    "boolean": pa.bool_(),
    "date": pa.date32(),
    "time": pa.time64("us"),
    "time_ns": pa.time64("ns"),
    "timestamp": pa.timestamp("us", "UTC"),
    "timestamp_ns": pa.timestamp("ns", "UTC"),
    "local_timestamp": pa.timestamp("us"),
    "local_timestamp_ns": pa.timestamp("ns"),
    "duration": pa.duration("us"),
    "interval": pa.month_day_nano_interval(),
    "uuid": pa.uuid(),
    "binary": pa.binary(),
    "json": pa.json_(),
    "null": pa.null(),
}
_IN_TABLES = _TYPES | {"json": pa.string(), "null": pa.string()}
"""Arrow cannot filter its JSON type, and a column that was null in the sample may hold text later."""
_STORAGE = {"json": pa.string(), "uuid": pa.binary(16)}
"""Arrow cannot build a nested array of an extension type from Python's values, but it can cast to one."""

_ACCEPTED = {
    **dict.fromkeys((pa.string(), pa.large_string(), pa.string_view()), "text"),
    **dict.fromkeys((pa.binary(), pa.large_binary(), pa.binary_view()), "binary"),
    **dict.fromkeys((pa.int8(), pa.int16(), pa.int32(), pa.int64()), "integer"),
    **dict.fromkeys((pa.uint8(), pa.uint16(), pa.uint32()), "integer"),
    **dict.fromkeys((pa.float16(), pa.float32()), "float"),
    **dict.fromkeys((pa.date32(), pa.date64()), "date"),
    **dict.fromkeys((pa.time32("s"), pa.time32("ms"), pa.time64("us")), "time"),
    **dict.fromkeys(map(pa.duration, ("s", "ms", "us", "ns")), "duration"),
    pa.time64("ns"): "time_ns",
    pa.float64(): "double",
    pa.bool_(): "boolean",
    pa.month_day_nano_interval(): "interval",
    pa.null(): "any",
}
_EXTENSIONS = {"arrow.uuid": "uuid", "arrow.json": "json", "arrow.bool8": "boolean", "geoarrow.wkb": "binary"}
_LISTS = (pa.ListType, pa.LargeListType, pa.FixedSizeListType, pa.ListViewType, pa.LargeListViewType)


class _OutOfRange:
    """A placeholder for a date or time that Arrow cannot format. Encoding it as JSON fails, which rejects its
    row.
    """

    def __init__(self, text: str) -> None:
        self.text = text


def arrow_type(column_type: ColumnType, *, in_table: bool = False) -> pa.DataType:
    """Return the Arrow type of a column type, in a file or else in a table that queries can filter."""
    return _arrow_type(column_type, _IN_TABLES if in_table else _TYPES)


def arrow_array(values: list[Any], column_type: ColumnType, *, in_table: bool = False) -> pa.Array:
    """Return an array of values that a `Conversion` has converted to `column_type`."""
    types = _IN_TABLES if in_table else _TYPES
    return pa.array(values, _arrow_type(column_type, types | _STORAGE)).cast(_arrow_type(column_type, types))


def without_durations(column_type: ColumnType) -> pa.DataType:
    """Return a table's Arrow type with integers for durations, which DuckDB would turn into intervals."""
    return _arrow_type(column_type, _IN_TABLES | {"duration": pa.int64()})


def _arrow_type(column_type: ColumnType, scalars: dict[str, pa.DataType]) -> pa.DataType:
    children = [_arrow_type(each, scalars) for each in column_type.children]
    if column_type.kind == "struct":
        return pa.struct(zip(column_type.names, children, strict=True))
    if children:
        return pa.list_(*children) if column_type.kind == "list" else pa.map_(*children)
    return pa.decimal128(*column_type.size) if column_type.size else scalars[column_type.kind]


def column_types(schema: pa.Schema) -> dict[str, ColumnType]:
    """Return the type of each column. Raises ValueError, with its name, for a column whose type is not among
    those that `json_values` represents faithfully.
    """
    types = {}
    for field in schema:
        try:
            types[field.name] = _field_type(field, 0)
        except TypeError as error:
            raise ValueError(
                f"column {field.name!r} has {error}, which records cannot hold; convert it to text"
            ) from None
    return types


def _field_type(field: pa.Field, depth: int) -> ColumnType:
    kind = field.type
    # The name of an extension that is not installed stays in the metadata, and `kind` is its storage.
    unknown = (field.metadata or {}).get(b"ARROW:extension:name", b"").decode(errors="replace")
    if extension := getattr(kind, "extension_name", unknown):
        if isinstance(kind, pa.FixedShapeTensorType):
            return list_type(_field_type(pa.field("", kind.value_type), depth + 1))
        if extension not in _EXTENSIONS:
            raise TypeError(f"the type {getattr(kind, 'type_name', extension)}")
        return ColumnType(_EXTENSIONS[extension])
    if pa.types.is_dictionary(kind) or pa.types.is_run_end_encoded(kind):
        return _field_type(pa.field("", kind.value_type), depth)
    if isinstance(kind, (pa.StructType, pa.MapType, *_LISTS)):
        nested = _nested_type(kind, depth + 1)
        return nested if depth < MAX_DEPTH - 1 and nested.children else ANY
    return _scalar_type(kind)


def _nested_type(kind: pa.DataType, depth: int) -> ColumnType:
    if isinstance(kind, pa.MapType):
        key = _field_type(kind.key_field, depth)
        return map_type(ANY if key.children else key, _field_type(kind.item_field, depth))
    if isinstance(kind, _LISTS):
        return list_type(_field_type(kind.value_field, depth))
    members = {field.name: _field_type(field, depth) for field in kind}
    if len(members) < kind.num_fields:
        raise TypeError("a struct with two members of the same name")
    return struct_type(members)


def _scalar_type(kind: pa.DataType) -> ColumnType:
    if pa.types.is_timestamp(kind):
        return ColumnType(f"{'' if kind.tz else 'local_'}timestamp{'_ns' if kind.unit == 'ns' else ''}")
    if pa.types.is_decimal(kind):
        return decimal_type(kind.precision, kind.scale)
    if pa.types.is_uint64(kind):
        return decimal_type(len(str(2**64)), 0)
    if pa.types.is_fixed_size_binary(kind):
        return ColumnType("binary")
    if kind not in _ACCEPTED:
        raise TypeError(f"the type {kind}")
    return ColumnType(_ACCEPTED[kind])


def json_objects(names: list[str], columns: list[pa.Array]) -> list[dict[str, Any]]:
    """Return the rows of these columns as dicts that can be encoded as JSON."""
    if len(set(names)) < len(names):
        raise ValueError("two columns have the same name")
    return [dict(zip(names, row, strict=True)) for row in zip(*map(json_values, columns), strict=True)]


def plain(array: pa.Array) -> pa.Array:
    """Return an array without its dictionary or run-end encoding."""
    if pa.types.is_run_end_encoded(array.type):
        return plain(pc.run_end_decode(array))
    if not pa.types.is_dictionary(array.type):
        return array
    values = array.dictionary
    if pa.types.is_string_view(values.type) or pa.types.is_binary_view(values.type):  # `take` refuses them.
        values = values.cast(pa.large_string() if pa.types.is_string_view(values.type) else pa.large_binary())
    return plain(values.take(array.indices))


def json_values(array: pa.Array) -> list[Any]:
    """Return the items of an array, whose type `column_types` accepts, as values that can be encoded as JSON.

    Raises ValueError for an item that has no exact form in JSON.
    """
    array = array.storage if isinstance(array.type, pa.FixedShapeTensorType) else plain(array)
    kind = array.type
    if pa.types.is_struct(kind):
        structs = json_objects(kind.names, array.flatten()) if kind.names else [{}] * len(array)
        return [
            each if valid else None for each, valid in zip(structs, array.is_valid().to_pylist(), strict=True)
        ]
    if pa.types.is_map(kind):
        return _each(json_values(array.cast(pa.list_(pa.struct([kind.key_field, kind.item_field])))), _object)
    if isinstance(kind, _LISTS):
        items = iter(json_values(array.flatten()))
        return _each(array.value_lengths().to_pylist(), lambda length: list(islice(items, length)))
    return _times(array) if pa.types.is_temporal(kind) else _scalars(array)


def _object(entries: list[dict[str, Any]]) -> dict[str, Any]:
    members = {as_text(key): value for key, value in map(dict.values, entries)}
    if len(members) < len(entries):
        raise ValueError("a map has the same key twice")
    return members


def _times(array: pa.Array) -> list[Any]:
    """Convert times and durations to ISO 8601. Arrow formats times, because Python would lose nanoseconds."""
    kind = array.type
    if pa.types.is_timestamp(kind):
        texts = array.cast(pa.timestamp(kind.unit)).cast(pa.string()).to_pylist()
        return _each(texts, lambda text: _in_range(text.replace(" ", "T") + ("Z" if kind.tz else "")))
    if pa.types.is_interval(kind):
        return _each(array.to_pylist(), interval_text)
    if not pa.types.is_duration(kind):
        return _each(array.cast(pa.string()).to_pylist(), _in_range)
    try:
        return _each(array.cast(pa.duration("us")).to_pylist(), msgspec.to_builtins)
    except pa.ArrowInvalid:
        raise ValueError("a duration cannot be represented in microseconds") from None


def _scalars(array: pa.Array) -> list[Any]:
    kind = array.type
    if pa.types.is_floating(kind):
        return _each(array.cast(pa.float64()).to_pylist(), with_quoted_floats)
    values: list[Any] = array.to_pylist()
    if isinstance(kind, pa.JsonType):
        return _each(values, raw_json)
    return _each(values, str) if isinstance(kind, pa.UuidType) else values


def raw_json(text: str | bytes) -> msgspec.Raw:
    """Return JSON text as a value that is encoded as it is. Raises ValueError if the text is not JSON."""
    try:
        return msgspec.json.decode(text, type=msgspec.Raw)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(str(error)) from None


def _in_range(text: str) -> str | _OutOfRange:
    """Return `text`, or an _OutOfRange if it is Arrow's "<value out of range: ...>" placeholder."""
    return _OutOfRange(text) if text.startswith("<") else text


def _each(values: list[Any], convert: Callable[[Any], object]) -> list[Any]:
    return [None if value is None else convert(value) for value in values]
