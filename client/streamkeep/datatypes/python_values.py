"""Converts between column types and the Python values that JSON writes as strings. No I/O.

Times in nanoseconds, binary values and non-finite floats stay text: a datetime would lose digits, and the
types of the others would be lost or changed when they are written again.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from typing import Any
from uuid import UUID

from streamkeep.datatypes.declarations import MAX_DEPTH, TEXT, ColumnType, list_type, map_type, struct_type
from streamkeep.datatypes.intervals import Interval, read_interval
from streamkeep.datatypes.times import read_date, read_instant, read_time

Convert = Callable[[Any], Any]

_BEYOND_PYTHON = re.compile(r"-?infinity|.* BC|[-+]\d{4,}-.*|\d{5,}-.*|24:00:00", re.ASCII)
"""The times that PostgreSQL has and Python lacks. They stay text, so that they can be passed on."""
_INFINITIES = {"-infinity": -1, "infinity": 1}
_TYPES: Mapping[type, ColumnType] = {
    Decimal: ColumnType("decimal"),
    date: ColumnType("date"),
    time: ColumnType("time"),
    datetime: ColumnType("timestamp"),
    timedelta: ColumnType("duration"),
    Interval: ColumnType("interval"),
    UUID: ColumnType("uuid"),
}
_LOCAL_TIMESTAMP = ColumnType("local_timestamp")
_MAY_HAVE_TYPES = frozenset({*_TYPES, dict, list, tuple})

TYPED_CLASSES = tuple(each for each in _TYPES if each is not Interval)
"""The classes with a column type that msgspec knows."""


def _decimal(value: Any) -> Decimal:
    return Decimal(value if type(value) is str else repr(value))


def _date(value: Any) -> date:
    try:
        return date.fromisoformat(value)
    except (TypeError, ValueError):
        return read_date(value)


def _timestamp(value: Any) -> datetime:
    try:
        moment = datetime.fromisoformat(value)
    except (TypeError, ValueError):
        return read_instant(value)
    return moment if moment.tzinfo else read_instant(value)


def _local_timestamp(value: Any) -> datetime:
    try:
        return datetime.fromisoformat(value)
    except (TypeError, ValueError):
        return read_time(value)


_READERS: Mapping[str, Convert] = {
    "decimal": _decimal,
    "date": _date,
    "time": time.fromisoformat,
    "timestamp": _timestamp,
    "local_timestamp": _local_timestamp,
    "duration": read_interval,
    "interval": read_interval,
    "uuid": UUID,
}


def needing_conversion(types: Mapping[str, ColumnType]) -> dict[str, ColumnType]:
    """Return the fields whose values are not yet of their types once their JSON is decoded."""
    return {name: each for name, each in types.items() if each.contains(*_READERS)}


def converter(column_type: ColumnType, name: str = "") -> Convert:
    """Return a function that gives decoded JSON this type. It changes objects in place, and raises ValueError
    for a value that is not of the type.
    """
    if column_type.kind == "struct":
        members = needing_conversion(column_type.members)
        return partial(_convert_fields, [(field, converter(each, field)) for field, each in members.items()])
    if column_type.children:
        convert = converter(column_type.children[-1], name)
        return partial(_convert_items if column_type.kind == "list" else _convert_values, convert)
    return partial(_convert_scalar, _READERS.get(column_type.kind), name, column_type)


def _convert_fields(fields: Sequence[tuple[str, Convert]], value: Any) -> Any:
    if type(value) is dict:
        for name, convert in fields:
            if (field := value.get(name)) is not None:
                value[name] = convert(field)
    return value


def _convert_items(convert: Convert, value: Any) -> Any:
    # The type of a PostgreSQL array does not say how many dimensions it has.
    return [_convert_items(convert, each) for each in value] if type(value) is list else convert(value)


def _convert_values(convert: Convert, value: Any) -> Any:
    return {key: convert(each) for key, each in value.items()} if type(value) is dict else value


def _convert_scalar(read: Convert | None, name: str, column_type: ColumnType, value: Any) -> Any:
    try:
        return value if read is None or value is None else read(value)
    except (ValueError, TypeError, AttributeError, ArithmeticError) as error:
        if isinstance(value, str) and _BEYOND_PYTHON.fullmatch(value):
            return value
        raise ValueError(
            f"the field {name!r} is {value!r:.100}, but its published type is {column_type}"
        ) from error


def extreme(choose: Callable[..., Any], values: Sequence[Any]) -> Any:
    """Apply `min` or `max`. Among dates or timestamps, PostgreSQL's two infinities are beyond all others."""
    try:
        return choose(values)
    except TypeError:
        if not all(isinstance(it, date) or (type(it) is str and it in _INFINITIES) for it in values):
            raise
    return choose(values, key=lambda it: (_INFINITIES.get(it, 0), it))


def scalar_type(value: Any) -> ColumnType | None:
    """Return the column type of a value that JSON would turn into a string, or None for any other."""
    if isinstance(value, datetime):
        return _LOCAL_TIMESTAMP if value.utcoffset() is None else _TYPES[datetime]
    return _TYPES.get(type(value))


def typed_parts(values: Sequence[Any], most_fields: int, depth: int = 0) -> ColumnType | None:
    """Return a type that names the parts of these values which have a `scalar_type`, or None if none does.

    The names of an object with more than `most_fields` such parts are data, so it becomes a map.
    """
    present = [each for each in values if each is not None]
    kinds = set(map(type, present))
    if depth > MAX_DEPTH or kinds.isdisjoint(_MAY_HAVE_TYPES):
        return None
    if kinds <= {list, tuple}:
        item = typed_parts([item for each in present for item in each], most_fields, depth + 1)
        return item and list_type(item)
    return _typed_members(present, most_fields, depth) if kinds == {dict} else _common_type(present)


def _typed_members(objects: Sequence[dict[Any, Any]], most_fields: int, depth: int) -> ColumnType | None:
    names = {name: None for each in objects for name, it in each.items() if type(it) in _MAY_HAVE_TYPES}
    if len(names) > most_fields:
        item = typed_parts([it for each in objects for it in each.values()], most_fields, depth + 1)
        return item and map_type(TEXT, item)
    types = {
        name: typed_parts([each.get(name) for each in objects], most_fields, depth + 1) for name in names
    }
    members = {str(name): each for name, each in types.items() if each}
    return struct_type(members) if members else None


def _common_type(values: Sequence[Any]) -> ColumnType | None:
    """Return the type with which all these values can be read again, if there is one."""
    types = {scalar_type(it) for it in values if not (type(it) is str and _BEYOND_PYTHON.fullmatch(it))}
    if types == {_TYPES[timedelta], _TYPES[Interval]}:
        return _TYPES[Interval]
    return types.pop() if len(types) == 1 else None
