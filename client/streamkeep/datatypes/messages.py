"""The column types of Protobuf messages, and their values in those types and as JSON. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from decimal import Decimal
from functools import lru_cache
from itertools import count
from operator import attrgetter
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.json_format import Error as JsonFormatError
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass
from google.protobuf.wrappers_pb2 import BytesValue

from streamkeep.datatypes.declarations import (
    JSON,
    JSON_STRING,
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

_ANY = "google.protobuf.Any"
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
_FREE_FORM = {f"google.protobuf.{name}" for name in ("Any", "Struct", "Value", "ListValue")}


def typed_message(message: Message) -> tuple[ColumnType, Any]:
    """Return a message's type, and its fields as plain values. Raises ValueError if one is invalid."""
    column_type, read = _reading(message.DESCRIPTOR)
    return column_type, read(message)


def message_json(message: Message) -> Any:
    """Return a message in Protobuf's JSON mapping, but Confluent's decimals as numbers. An `Any` of a type
    that the schema lacks has its `value` in base64.
    """
    pool: Any = message.DESCRIPTOR.file.pool
    try:
        if _has_type(pool, _ANY):
            message = type(message).FromString(message.SerializePartialToString())
            convert_unknown_anys(message, lambda data: BytesValue(value=data).SerializeToString())
        mapped = MessageToDict(
            message,
            always_print_fields_with_no_presence=True,
            preserving_proto_field_name=True,
            unquote_int64_if_possible=True,
            descriptor_pool=OpenPool(pool),  # type: ignore[arg-type]
        )
    except (JsonFormatError, TypeError, DecodeError, RecursionError) as error:
        raise ValueError(str(error)) from error
    return _with_decimals(message, mapped) if _has_type(pool, CONFLUENT_DECIMAL) else mapped


class OpenPool:
    """Makes Protobuf's JSON mapping take a packed type that `pool` lacks for a BytesValue."""

    def __init__(self, pool: Any) -> None:
        self._pool = pool

    def FindMessageTypeByName(self, name: str) -> Any:  # noqa: N802 - the method of a DescriptorPool
        with suppress(KeyError):
            return self._pool.FindMessageTypeByName(name)
        return BytesValue.DESCRIPTOR


def convert_unknown_anys(message: Any, convert: Callable[[bytes], bytes]) -> None:
    """Replace the bytes of each `Any` whose type is not in the message's pool."""
    if message.DESCRIPTOR.full_name == _ANY:
        pool, name = message.DESCRIPTOR.file.pool, message.type_url.rpartition("/")[2]
        if _has_type(pool, name):
            packed = GetMessageClass(pool.FindMessageTypeByName(name)).FromString(message.value)
            convert_unknown_anys(packed, convert)
            message.value = packed.SerializePartialToString()
        elif message.type_url or message.value:
            message.value = convert(message.value)
        return
    for field, value in message.ListFields():
        if field.message_type:
            is_map = field.message_type.GetOptions().map_entry
            for part in value.values() if is_map else value if field.is_repeated else [value]:
                if isinstance(part, Message):
                    convert_unknown_anys(part, convert)


@lru_cache(maxsize=256)
def _has_type(pool: Any, name: str) -> bool:
    try:
        pool.FindMessageTypeByName(name)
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
    if name == "google.protobuf.FieldMask":
        return JSON_STRING, message_json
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
