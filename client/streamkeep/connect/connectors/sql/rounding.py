"""Recognizes the values that a database rounds without an error. No I/O."""

from __future__ import annotations

import re
from array import array
from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import partial

Rounds = Callable[[bytes], bool]
"""Takes the JSON of a value, or of an array of values."""

_NUMBER = re.compile(rb"\d*\.?\d+(?:[eE][-+]?\d{1,4})?")
_TIME_OUTPUTS = ("time_out", "timetz_out", "timestamp_out", "timestamptz_out")
_MICROSECOND_DIGITS = 6
_FLOAT_DIGITS = 9


def postgresql_rounding(output: str, modifier: int) -> Rounds | None:
    """Return the test for a PostgreSQL type, given its output function and its `atttypmod`."""
    if output == "numeric_out" and modifier >= 0:
        scale = ((modifier - 4) & 0x7FF ^ 0x400) - 0x400  # The lowest eleven bits, with a sign.
        return partial(exceeds_scale, scale)
    if output in _TIME_OUTPUTS:
        return time_rounding(modifier if modifier >= 0 else _MICROSECOND_DIGITS)
    return {"float4out": exceeds_float, "float8out": exceeds_double}.get(output)


def time_rounding(second_digits: int) -> Rounds:
    excess = re.compile(rb":\d\d[.,]\d{%d}0*[1-9]" % second_digits)
    return lambda value: excess.search(value) is not None


def exceeds_scale(scale: int, value: bytes) -> bool:
    for number in _numbers(value):
        _, digits, exponent = number.as_tuple()
        excess = -int(exponent) - scale
        if excess > 0 and any(digits[-excess:]):
            return True
    return False


def exceeds_double(value: bytes) -> bool:
    """Return whether a number has digits that printing its double does not give back."""
    return any(
        number not in (Decimal(repr(double := float(number))), Decimal(f"{double:.17g}"))
        for number in _numbers(value)
    )


def exceeds_sqlite_numeric(value: bytes) -> bool:
    """SQLite stores a number in a NUMERIC column as a 64-bit integer if it can, and otherwise as a double."""
    digits = value.strip(b'"-')
    return not (digits.isdigit() and len(digits) < 20 and int(digits) < 2**63) and exceeds_double(value)


def exceeds_float(value: bytes) -> bool:
    for number in _numbers(value):
        stored = array("f", [float(number)])[0]
        printed = (Decimal(f"{stored:.{digits}g}") for digits in range(1, _FLOAT_DIGITS + 1))
        if stored != float(number) and number not in printed:
            return True
    return False


def _numbers(value: bytes) -> Iterator[Decimal]:
    return (Decimal(each.decode()) for each in _NUMBER.findall(value))
