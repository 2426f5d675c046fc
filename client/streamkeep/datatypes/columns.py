"""Infers column types, and converts values to them without loss. No I/O."""

from __future__ import annotations

import math
import re
import sys
from collections.abc import Callable
from decimal import Context, Decimal, Inexact, InvalidOperation
from functools import partial
from typing import Any

from streamkeep.datatypes.times import read_date, read_instant
from streamkeep.datatypes.values import as_text, encode

CONVERSION_ERRORS = (ValueError, TypeError, ArithmeticError)

_DECIMAL = re.compile(r"decimal\((\d{1,2}), ?(\d{1,2})\)")
_KINDS = {str: "text", bool: "boolean", dict: "text", list: "text", type(None): "null"}
_LONG = "long"
"""The name that type inference uses for a 64-bit integer that is too large for a double to hold exactly."""


def kind_of(value: Any) -> str:
    """Return the narrowest column type that holds one JSON value exactly. `common_type` combines these
    results into the type of the whole column.
    """
    if type(value) is int:
        return "integer" if abs(value) <= 2**53 else _LONG if -(2**63) <= value < 2**63 else "text"
    if type(value) is Decimal:
        return "double" if _fits_double(value) else "text"
    return _KINDS[type(value)]


def _fits_double(number: Decimal) -> bool:
    """Return whether a decimal number can be stored as a double without loss."""
    # Up to 15 digits always fit. A longer number fits only if printing the double gives it back.
    if abs(number.adjusted()) >= 308:
        return False
    if len(number.as_tuple().digits) <= sys.float_info.dig:
        return True
    return number in (Decimal(repr(double := float(number))), Decimal(f"{double:.17g}"))


def common_type(kinds: set[str]) -> str:
    """Return a column type that can hold values of all the types in `kinds`. If nothing narrower fits, return
    text. Text is preferred to JSON because query engines can merge it with whatever type the column has in
    other files.
    """
    kinds = kinds - {"null"}
    if not kinds:
        return "null"
    if kinds <= {"integer", _LONG}:
        return "integer"
    if kinds <= {"integer", "double"}:
        return "double"
    return "boolean" if kinds == {"boolean"} else "text"


def decimal_size(column_type: str) -> tuple[int, int] | None:
    """Return the precision and scale of a type such as `decimal(10,2)`, or None if it is not a valid
    decimal."""
    found = _DECIMAL.fullmatch(column_type)
    return (int(found[1]), int(found[2])) if found and max(1, int(found[2])) <= int(found[1]) <= 38 else None


def converter(column_type: str, time_format: str | None = None) -> Callable[[Any], Any]:
    """Return a function that converts a non-null value to `column_type`, or raises one of
    CONVERSION_ERRORS."""
    if size := decimal_size(column_type):
        return partial(_decimal, Context(prec=size[0], traps=[Inexact, InvalidOperation]), size[1])
    if column_type not in _CONVERTERS:
        raise ValueError(f"columns: {column_type!r} is not one of {', '.join(_CONVERTERS)}, decimal(P,S)")
    if column_type in ("date", "timestamp"):
        return partial(read_date if column_type == "date" else read_instant, time_format=time_format)
    return _CONVERTERS[column_type]


def _number(value: Any) -> Decimal:
    if type(value) not in (int, Decimal, str):
        raise TypeError("not a number")
    return Decimal(value)


def _integer(value: Any) -> int:
    number = value if type(value) is int else _number(value)
    if not -(2**63) <= number < 2**63 or number != int(number):
        raise ValueError("not a 64-bit integer")
    return int(number)


def _double(value: Any) -> float:
    number = _number(value)
    if math.isinf(double := float(number)) and number.is_finite():
        raise ValueError("the number is too large for a double")
    return double


def _decimal(context: Context, scale: int, value: Any) -> Decimal:
    if not (number := _number(value)).is_finite():
        raise ValueError("not finite")
    return context.quantize(number, Decimal(1).scaleb(-scale))


def _boolean(value: Any) -> bool:
    if not isinstance(value, bool):
        raise TypeError("not a boolean")
    return value


_CONVERTERS: dict[str, Callable[[Any], Any]] = {
    "text": as_text,
    "integer": _integer,
    "double": _double,
    "boolean": _boolean,
    "date": read_date,
    "timestamp": read_instant,
    "json": lambda value: encode(value).decode(),
}
