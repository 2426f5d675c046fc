"""Converts values to column types without loss. No I/O.

A value is JSON with its fractions as Decimal, or what a schema's decoder returns, which may also be a float,
bytes, a UUID or a time. The results are in the form that `arrow_values.arrow_array` takes.
"""

from __future__ import annotations

import math
import re
import sys
from array import array
from base64 import b64decode
from collections.abc import Callable
from dataclasses import dataclass, replace
from decimal import Context, Decimal, Inexact, InvalidOperation
from functools import partial
from typing import Any, Literal
from uuid import UUID

from streamkeep.datatypes.declarations import ColumnType, parse_type
from streamkeep.datatypes.ticks import DAY_NS, INFINITY_NS, Moment, Ticks, interval_of, moment_of
from streamkeep.datatypes.times import read_date, read_instant, read_time_of_day
from streamkeep.datatypes.values import as_text, encode_decoded

CONVERSION_ERRORS = (ValueError, TypeError, ArithmeticError)
NON_FINITE = ("NaN", "Infinity", "-Infinity")

Converter = Callable[[Any], Any]
Origin = Literal["declared", "known", "inferred"]
"""Where a column's type comes from: the user, a schema or the records' writer, or a sample of the values."""

_KINDS = {str: "text", bool: "boolean", dict: "text", list: "text", type(None): "null"}
_LONG = "long"
"""The name that type inference uses for a 64-bit integer that is too large for a double to hold exactly."""
_FLOAT_DIGITS = 9
_BELOW_MICROSECONDS = re.compile(r":\d\d[.,]\d{6}0*[1-9]")
_INFINITE_TIMES = {"infinity": INFINITY_NS, "-infinity": -INFINITY_NS}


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
    # Up to 15 digits fit, except at the ends of the range. Otherwise printing the double must give it back.
    if abs(number.adjusted()) < 308 and len(number.as_tuple().digits) <= sys.float_info.dig:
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


def converter(column_type: ColumnType | str, time_format: str | None = None) -> Converter:
    """Return a function that converts a non-null value to a type that is declared for a sink, or raises one
    of CONVERSION_ERRORS. Raises ValueError if there is no such type.
    """
    parsed = parse_type(column_type) if isinstance(column_type, str) else column_type
    return Conversion("declared", time_format, truncates_times=True).to(parsed)


@dataclass(frozen=True, slots=True)
class Conversion:
    """The rules by which values are converted.

    A declared type also takes numbers in quotes and every time that `times.py` reads, and a declared double
    rounds. Any other type takes only values that it holds exactly. `on_unknown` is called with the path of
    each member that a struct lacks; without it, such a member is an error. `on_zoneless` is called for
    each time without a zone that a timestamp takes to be in UTC. With `counts_months`, an interval
    becomes microseconds like a duration, with 30 days to the month.
    """

    origin: Origin
    time_format: str | None = None
    truncates_times: bool = False
    on_unknown: Callable[[str], None] | None = None
    on_zoneless: Callable[[], None] | None = None
    counts_months: bool = False

    def to(self, column_type: ColumnType, path: str = "") -> Converter:
        """Return a function that converts a non-null value, or raises one of CONVERSION_ERRORS."""
        kind, is_declared = column_type.kind, self.origin == "declared"
        if column_type.children:
            return self._nested(column_type, path)
        if size := column_type.size:
            context = Context(prec=size[0], traps=[Inexact, InvalidOperation])
            return partial(_decimal, context, size[1], takes_text=self.origin != "inferred")
        if kind.startswith(("date", "time", "local_timestamp")):
            return partial(self._time, kind.removesuffix("_ns"), 1 if kind.endswith("_ns") else 1_000)
        if kind == "uuid" and self.origin == "inferred":
            return _exact_uuid
        if kind == "interval" and self.counts_months:
            return _interval_length
        return (_DECLARED if is_declared else _EXACT)[kind]

    def _nested(self, column_type: ColumnType, path: str) -> Converter:
        if column_type.kind == "struct":
            members = {name: self.to(each, f"{path}.{name}") for name, each in column_type.members.items()}
            return partial(self._struct, members, path)
        item = self.to(column_type.children[-1], path)
        if column_type.kind == "list":
            return lambda value: [None if each is None else item(each) for each in _checked(value, list)]
        key: Converter = _boolean_key  # The keys of a JSON object are always text.
        if column_type.children[0].kind != "boolean":
            key = replace(self, origin="declared").to(column_type.children[0])
        return lambda value: [
            (key(name), None if each is None else item(each)) for name, each in _checked(value, dict).items()
        ]

    def _struct(self, members: dict[str, Converter], path: str, value: Any) -> dict[str, Any]:
        converted = {}
        for name, each in _checked(value, dict).items():
            if each is None:
                continue
            if name in members:
                converted[name] = members[name](each)
            elif self.on_unknown is None:
                raise ValueError(f"the type has no member {name!r}")
            else:
                self.on_unknown(f"{path}.{name}")
        return converted

    def _time(self, kind: str, unit_ns: int, value: Any) -> int:
        """Convert a value to days, or else to units since 1970 or midnight. A time beyond the range of its
        type becomes the largest or smallest number, which DuckDB and PostgreSQL read as infinity.
        """
        moment = self._moment(kind, value)
        count, rest = divmod(moment.nanoseconds, DAY_NS if kind == "date" else unit_ns)
        largest = 2**31 - 1 if kind == "date" else 2**63 - 1
        if abs(count) < largest:
            if rest and not self.truncates_times:
                raise ValueError("the time is more precise than a microsecond")
            return count
        if unit_ns == 1 and abs(moment.nanoseconds) not in (INFINITY_NS, largest):
            raise ValueError("nanoseconds reach only from the year 1677 to 2262")
        return largest if count > 0 else -largest

    def _moment(self, kind: str, value: Any) -> Moment:
        if isinstance(value, str) and value in _INFINITE_TIMES and kind != "time":
            return Moment(kind, _INFINITE_TIMES[value])
        moment = None if "%" in (self.time_format or "") else moment_of(value)
        if moment and moment.kind in _WIDENS_TO[kind]:
            if self.on_zoneless and kind == "timestamp" != moment.kind:
                self.on_zoneless()
            return moment
        if self.origin != "declared":
            raise ValueError(f"not a {kind.replace('_', ' ')} in ISO 8601 form")
        if moment and moment.kind == "timestamp" and kind == "local_timestamp":
            raise ValueError("the time has a zone")
        text = as_text(value) if moment else value
        if kind == "date":
            return _known(moment_of(read_date(text, self.time_format)))
        if isinstance(text, str) and not self.truncates_times and _BELOW_MICROSECONDS.search(text):
            raise ValueError("the time is more precise than a microsecond")
        if kind == "time":
            return _known(moment_of(read_time_of_day(_checked(text, str))))
        return _known(moment_of(read_instant(text, self.time_format)))


_WIDENS_TO = {
    "date": ("date",),
    "time": ("time",),
    "local_timestamp": ("date", "local_timestamp"),
    "timestamp": ("date", "local_timestamp", "timestamp"),
}
"""For each type of time, the kinds of moments that it holds. A time without a zone is taken to be in UTC."""


def _known(moment: Moment | None) -> Moment:
    assert moment is not None
    return moment


def _checked(value: Any, python_type: type) -> Any:
    if not isinstance(value, python_type):
        raise TypeError(f"not a {python_type.__name__}")
    return value


def _number(value: Any) -> Decimal:
    if type(value) not in (int, Decimal, str, float, Ticks):
        raise TypeError("not a number")
    return Decimal(repr(value) if type(value) is float else value)


def _integer(value: Any) -> int:
    number = value if type(value) is int else _number(value)
    if not -(2**63) <= number < 2**63 or number != int(number):
        raise ValueError("not a 64-bit integer")
    return int(number)


def _exact_integer(value: Any) -> int:
    if type(value) not in (int, Decimal, float):
        raise ValueError("not a 64-bit integer")
    return _integer(value)


def _double(value: Any) -> float:
    number = _number(value)
    if math.isinf(double := float(number)) and number.is_finite():
        raise ValueError("the number is too large for a double")
    return double


def _exact_double(value: Any) -> float:
    if type(value) is float:
        return value
    if type(value) is Decimal:
        text = str(value)
        if repr(double := float(text)) == text:
            return double
    is_exact = type(value) in (int, Decimal) and kind_of(value) in ("integer", "double")
    if not is_exact and value not in NON_FINITE:
        raise ValueError("the value is not a number that a double holds exactly")
    return float(value)


def _float(value: Any) -> float:
    rounded = array("f", [double := _double(value)])[0]
    if math.isinf(rounded) and math.isfinite(double):
        raise ValueError("the number is too large for a float")
    return rounded


def _exact_float(value: Any) -> float:
    """Accept a 32-bit float that was printed as a double, or with just enough digits to identify it."""
    rounded, double = _float(value), _exact_double(value)
    printed = (float(f"{rounded:.{digits}g}") for digits in range(1, _FLOAT_DIGITS + 1))
    if not math.isnan(double) and rounded != double and double not in printed:
        raise ValueError("the value is not a number that a float holds exactly")
    return rounded


def _decimal(context: Context, scale: int, value: Any, *, takes_text: bool) -> Decimal:
    if isinstance(value, str) and not takes_text:
        raise ValueError("not a number")
    if not (number := _number(value)).is_finite():
        raise ValueError("not finite")
    return context.quantize(number, Decimal(1).scaleb(-scale))


def _boolean_key(key: Any) -> Any:
    return _checked({"true": True, "false": False}.get(key, key), bool)


def _exact_uuid(value: Any) -> bytes:
    """Refuse other spellings of a UUID, which would make different texts equal."""
    if not isinstance(value, str):
        return _uuid(value)
    if str(parsed := UUID(value)) != value:
        raise ValueError("not a UUID in lower case")
    return parsed.bytes


def _uuid(value: Any) -> bytes:
    if isinstance(value, bytes):
        return UUID(bytes=value).bytes
    return value.bytes if isinstance(value, UUID) else UUID(_checked(value, str)).bytes


def _binary(value: Any) -> bytes:
    return value if isinstance(value, bytes) else b64decode(_checked(value, str), validate=True)


def _interval(value: Any) -> tuple[int, int, int]:
    if (parts := interval_of(value)) is None:
        raise ValueError("not an ISO 8601 duration")
    if max(abs(parts[0]), abs(parts[1])) >= 2**31 or abs(parts[2]) >= 2**63:
        raise ValueError("the interval is too long")
    if parts[2] % 1_000:  # DuckDB would drop the rest.
        raise ValueError("the interval is more precise than a microsecond")
    return parts


def _duration(value: Any) -> int:
    if (parts := interval_of(value)) is None or parts[0]:
        raise ValueError("not an ISO 8601 duration without years and months")
    return _microseconds(parts[1] * DAY_NS + parts[2])


def _interval_length(value: Any) -> int:
    """Count a month as 30 days, as PostgreSQL and DuckDB do when they compare intervals."""
    months, days, nanoseconds = _interval(value)
    return _microseconds((30 * months + days) * DAY_NS + nanoseconds)


def _microseconds(nanoseconds: int) -> int:
    microseconds, rest = divmod(nanoseconds, 1_000)
    if rest or abs(microseconds) >= 2**63:
        raise ValueError("the duration is too long, or more precise than a microsecond")
    return microseconds


def _text_unless_number(value: Any) -> str:
    """Convert a value to text, for a column whose type is unknown because the sample had only nulls. Raises
    ValueError for a number, which would compare and sort wrongly as text.
    """
    if type(value) in (int, Decimal, float):
        raise ValueError("a number")
    return as_text(value)


_DECLARED: dict[str, Converter] = {
    "text": as_text,
    "null": _text_unless_number,
    "integer": _integer,
    "double": _double,
    "float": _float,
    "boolean": lambda value: _checked(value, bool),
    "duration": _duration,
    "interval": _interval,
    "uuid": _uuid,
    "binary": _binary,
    "json": lambda value: encode_decoded(value).decode(),
}
_EXACT = _DECLARED | {"integer": _exact_integer, "double": _exact_double, "float": _exact_float}
