"""The column types of Protobuf messages, and their values in those types and as JSON. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import lru_cache
from itertools import count
from operator import attrgetter
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.json_format import Error as JsonFormatError
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from streamkeep.datatypes.declarations import (
    JSON,
    MAX_DEPTH,
    TEXT,
    ColumnType,
    decimal_type,
    list_type,
    map_type,
    struct_type,
)
from streamkeep.datatypes.schemas import MAX_PARTS
from streamkeep.datatypes.ticks import SECOND_NS, Moment, interval_text, moment_text

Reading = tuple[ColumnType, Callable[[Any], Any]]
"""A column type, and the function that returns a Protobuf value as a value of that type."""

CONFLUENT_DECIMAL = "confluent.type.Decimal"

_MAX_DECIMAL_BYTES = 1_024
_SCALARS = {
    FieldDescriptor.CPPTYPE_INT32: ColumnType("integer"),
    FieldDescriptor.CPPTYPE_INT64: ColumnType("integer"),
    FieldDescriptor.CPPTYPE_UINT32: ColumnType("integer"),
    FieldDescriptor.CPPTYPE_UINT64: decimal_type(len(str(2**64)), 0),
    FieldDescriptor.CPPTYPE_DOUBLE: ColumnType("double"),
    FieldDescriptor.CPPTYPE_FLOAT: ColumnType("float"),
    FieldDescriptor.CPPTYPE_BOOL: ColumnType("boolean"),
    FieldDescriptor.CPPTYPE_STRING: TEXT,
}
_WRAPPERS = {
    f"google.protobuf.{name}Value"
    for name in ("Double", "Float", "Int64", "UInt64", "Int32", "UInt32", "Bool", "String", "Bytes")
}
_FREE_FORM = {f"google.protobuf.{name}" for name in ("Any", "Struct", "Value", "ListValue", "FieldMask")}


def typed_message(message: Message) -> tuple[ColumnType, Any]:
    """Return a message's type, and its fields as plain values. Raises ValueError if one is invalid."""
    column_type, read = _reading(message.DESCRIPTOR)
    return column_type, read(message)


def message_json(message: Message) -> Any:
    """Return a message in Protobuf's JSON mapping, but Confluent's decimals as numbers."""
    pool: Any = message.DESCRIPTOR.file.pool
    try:
        mapped = MessageToDict(
            message,
            always_print_fields_with_no_presence=True,
            preserving_proto_field_name=True,
            unquote_int64_if_possible=True,
            descriptor_pool=pool,
        )
    except (JsonFormatError, TypeError) as error:
        raise ValueError(str(error)) from error
    return _with_decimals(message, mapped) if _has_decimals(pool) else mapped


@lru_cache(maxsize=256)
def _has_decimals(pool: Any) -> bool:
    try:
        pool.FindMessageTypeByName(CONFLUENT_DECIMAL)
    except KeyError:
        return False
    return True


def _with_decimals(value: Any, mapped: Any) -> Any:
    """Replace the decimals in `mapped`, which is the JSON form of a message, a list, a map or a scalar."""
    if isinstance(value, Message):
        if value.DESCRIPTOR.full_name == CONFLUENT_DECIMAL:
            return _confluent_decimal(value)
        if value.DESCRIPTOR.file.package != "google.protobuf":
            for field, item in value.ListFields():
                if field.message_type and field.name in mapped:
                    mapped[field.name] = _with_decimals(item, mapped[field.name])
        return mapped
    if isinstance(mapped, dict):
        return {_key(key): _with_decimals(value[key], mapped[_key(key)]) for key in value}
    return list(map(_with_decimals, value, mapped)) if isinstance(mapped, list) else mapped


@lru_cache(maxsize=256)
def _reading(descriptor: Any) -> Reading:
    return _message(descriptor, (), count())


def _message(descriptor: Any, within: tuple[str, ...], parts: Iterator[int]) -> Reading:
    name = descriptor.full_name
    if name in _WELL_KNOWN:
        return _WELL_KNOWN[name]
    if name in _WRAPPERS:
        return _single(descriptor.fields_by_name["value"], within, parts)[0], attrgetter("value")
    if name in _FREE_FORM or name in within or 2 * len(within) >= MAX_DEPTH or next(parts) > MAX_PARTS:
        return JSON, message_json
    fields = {each.name: _field(each, (*within, name), parts) for each in descriptor.fields}
    readers = [(each.name, each.has_presence, fields[each.name][1]) for each in descriptor.fields]

    def read(message: Any) -> dict[str, Any]:
        return {
            name: None if is_optional and not message.HasField(name) else convert(getattr(message, name))
            for name, is_optional, convert in readers
        }

    return struct_type({name: column_type for name, (column_type, _) in fields.items()}), read


def _field(field: Any, within: tuple[str, ...], parts: Iterator[int]) -> Reading:
    if field.message_type and field.message_type.GetOptions().map_entry:
        (key, _), (item, read) = (_single(each, within, parts) for each in field.message_type.fields)
        return map_type(key, item), lambda entries: {
            _key(each): read(entries[each]) for each in sorted(entries)
        }
    item, read = _single(field, within, parts)
    return (list_type(item), lambda items: list(map(read, items))) if field.is_repeated else (item, read)


def _single(field: Any, within: tuple[str, ...], parts: Iterator[int]) -> Reading:
    if field.message_type:
        return _message(field.message_type, within, parts)
    if field.enum_type:
        names = {each.number: each.name for each in reversed(field.enum_type.values)}
        return TEXT, lambda number: names.get(number) or str(number)
    is_binary = field.type == FieldDescriptor.TYPE_BYTES
    return ColumnType("binary") if is_binary else _SCALARS[field.cpp_type], lambda value: value


def _key(key: object) -> str:
    return str(key).lower() if isinstance(key, bool) else str(key)


def _confluent_decimal(message: Any) -> Decimal:
    if max(len(message.value), abs(message.scale)) > _MAX_DECIMAL_BYTES:
        raise ValueError("a decimal has too many digits")
    return Decimal(f"{int.from_bytes(message.value, signed=True)}e{-message.scale}")


def _nanoseconds(message: Any) -> int:
    return int(message.seconds * SECOND_NS + message.nanos)


def _time_of_day(time: Any) -> str:
    return f"{time.hours:02}:{time.minutes:02}:{time.seconds:02}.{time.nanos:09}"


_WELL_KNOWN: dict[str, Reading] = {
    CONFLUENT_DECIMAL: (ColumnType("decimal"), _confluent_decimal),
    "google.type.Decimal": (ColumnType("decimal"), lambda number: number.value or "0"),
    "google.type.Date": (ColumnType("date"), lambda day: f"{day.year:04}-{day.month:02}-{day.day:02}"),
    "google.type.TimeOfDay": (ColumnType("time"), _time_of_day),
    "google.protobuf.Timestamp": (
        ColumnType("timestamp"),
        lambda time: moment_text(Moment("timestamp", _nanoseconds(time))),
    ),
    "google.protobuf.Duration": (
        ColumnType("duration"),
        lambda duration: interval_text((0, 0, _nanoseconds(duration))),
    ),
}
