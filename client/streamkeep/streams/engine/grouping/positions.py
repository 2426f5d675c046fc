"""Encodes values as bytes that sort as the values do, which give a row its position in its group.

The order is PostgreSQL's with the collation "C", in which NULL is greater than every value. No encoding is
the beginning of another. They can therefore be concatenated to sort by several values, and inverted to sort
in descending order. These bytes are stored, so the format must never change. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from streamkeep.streams.codecs import Codec
from streamkeep.streams.engine.grouping.values import known_value
from streamkeep.streams.shapes import field_names, is_record

_END = b"\x00"
_NEGATIVE, _ZERO, _POSITIVE = b"\x11", b"\x12", b"\x13"
_TEXT, _BYTES, _UUID = b"\x20", b"\x21", b"\x22"
_DATE, _DATETIME, _TIME, _DURATION = b"\x30", b"\x31", b"\x32", b"\x33"
_LATE_TEXT = b"\x3f"
_TUPLE = b"\x40"
_NULL = b"\xf0"

_EXPONENT_BYTES = 4
_EXPONENT_BIAS = 2**31
_INFINITE = b"\xff" * (_EXPONENT_BYTES + 1)
_INVERSES = bytes(reversed(range(256)))
_MICROSECOND = timedelta(microseconds=1)


def position_of(value: Any) -> bytes:
    """Return the position of a value in ascending order. Raises TypeError if its type has no order."""
    value = known_value(value)
    if value is None:
        return _NULL
    for kind in type(value).__mro__:
        if kind in _ENCODERS:
            return _ENCODERS[kind](value)
    raise TypeError(
        f"rows cannot be ordered by a {type(value).__name__}; use a number, text, bytes, a date, a time, "
        "a timedelta, a UUID, or a tuple of those"
    )


def ranked_position(value: Any) -> bytes:
    """Like `position_of`, but all times lie between the texts "-infinity" and "infinity". Those two are
    therefore in their place both among PostgreSQL's times, which they stand for, and among other text.
    """
    value = known_value(value)
    if isinstance(value, tuple | list):
        return _TUPLE + b"".join(map(ranked_position, value)) + _END
    is_late = isinstance(value, str) and value >= "infinity"
    return _LATE_TEXT + position_of(value) if is_late else position_of(value)


def inverted(position: bytes) -> bytes:
    """Return the position in the opposite order."""
    return position.translate(_INVERSES)


def key_position(codec: Codec, key: bytes) -> bytes:
    """Return the position of a serialized key. A key whose type has no order sorts by its bytes."""
    try:
        return position_of(_fields_as_tuples(codec.decode(key)))
    except TypeError:
        return position_of(key)


def _fields_as_tuples(key: Any) -> Any:
    """A class is compared field by field as it declares them, and a dict in the order of its names."""
    if isinstance(key, int | str):
        return key
    if isinstance(key, dict):
        key = [key[name] for name in sorted(key)]
    elif is_record(type(key)):
        key = [getattr(key, name) for name in field_names(type(key))]
    return tuple(map(_fields_as_tuples, key)) if isinstance(key, list | tuple) else key


def _number(value: int | float | Decimal) -> bytes:
    """Numbers of all types share one form, because JSON gives an int for some values of a float column."""
    if not value:
        return _ZERO
    number = Decimal(float.__repr__(value) if isinstance(value, float) else value)
    if number.is_infinite():
        magnitude = _INFINITE
    else:
        digits = bytes(number.as_tuple().digits).rstrip(b"\x00")
        exponent = (number.adjusted() + _EXPONENT_BIAS).to_bytes(_EXPONENT_BYTES)
        magnitude = exponent + bytes(digit + 1 for digit in digits) + _END
    return _POSITIVE + magnitude if value > 0 else _NEGATIVE + inverted(magnitude)


def _terminated(data: bytes) -> bytes:
    return data.replace(_END, _END + b"\xff") + _END + _END


def _microseconds(value: datetime | time, days: int) -> bytes:
    clock = timedelta(days, value.hour * 3_600 + value.minute * 60 + value.second, value.microsecond)
    return _number((clock - (value.utcoffset() or timedelta())) // _MICROSECOND)


def _sequence(items: tuple[Any, ...] | list[Any]) -> bytes:
    return _TUPLE + b"".join(map(position_of, items)) + _END


_ENCODERS: dict[type, Callable[[Any], bytes]] = {
    int: _number,
    float: _number,
    Decimal: _number,
    str: lambda value: _TEXT + _terminated(value.encode(errors="surrogatepass")),
    bytes: lambda value: _BYTES + _terminated(value),
    UUID: lambda value: _UUID + value.bytes,
    date: lambda value: _DATE + _number(value.toordinal()),
    datetime: lambda value: _DATETIME + _microseconds(value, value.toordinal()),
    time: lambda value: _TIME + _microseconds(value, 0),
    timedelta: lambda value: _DURATION + _number(value // _MICROSECOND),
    tuple: _sequence,
    list: _sequence,
}
