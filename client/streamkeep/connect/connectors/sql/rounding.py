"""Rejects the values that a database rounds without an error. No I/O."""

from __future__ import annotations

import json
import re
from array import array
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial

from streamkeep.connect import Record
from streamkeep.connect.connectors.sql.rows import NULL, Entry, Fields, NeedsAlteration, Table, key_fields
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.records import are_rows
from streamkeep.datatypes.declarations import hinted_types
from streamkeep.datatypes.ticks import SECOND_NS, interval_of
from streamkeep.datatypes.times import read_time
from streamkeep_common.settings.moments import TimeError

Rounds = Callable[[bytes], bool]
"""Takes the JSON of a value, or of an array of values."""

_NUMBER = re.compile(rb"\d*\.?\d+(?:[eE][-+]?\d{1,4})?")
_SCALAR = re.compile(rb'"[^"]*"|[-\d][-+.\deE]*')
_TIME_OUTPUTS = ("time_out", "timetz_out", "timestamp_out", "timestamptz_out")
_MICROSECOND_DIGITS = 6
_FLOAT_DIGITS = 9
_DOUBLE_DIGITS = 15
_QUOTIENT_DIGITS = 28
_BEYOND_MICROSECONDS = re.compile(rb"(?<=:\d\d[.,]\d{6})\d+")
_PLAIN_DATE = re.compile(rb'"\d{4}-\d\d-\d\d"')
_AFTER_MIDNIGHT = re.compile(rb"\dT[0:.]*[1-9]")
_CLOCK = re.compile(r"(\d+):(\d\d)(?::(\d\d(?:\.\d+)?))?")
_MONTH, _DAY, _HOUR, _MINUTE, _SECOND = (1 << 16 + bit for bit in (1, 3, 10, 11, 12))
"""The bits of an interval's `atttypmod` for the units that it keeps."""


def reject_rounded(
    table: Table, entries: Sequence[Entry], records: Sequence[Record], settings: Settings
) -> None:
    """Reject the records with a value that one of the columns would round."""
    rows = _rows_of(table, entries, settings)
    for field in sorted(set[str]().union(*rows)):
        name = table.column_of(field)
        if not name or name in settings.rounded_columns or table.columns[name].is_generated:
            continue
        if not (rounds := table.columns[name].rounds):
            continue
        suspects = set(filter(rounds, {row.get(field, NULL) for row in rows}))
        if positions := [
            entry.position
            for entry, row in zip(entries, rows, strict=True)
            if row.get(field) in suspects
            and (name in table.key or rounds(_without_noise(row[field], records[entry.position])))
        ]:
            allowed = json.dumps([*settings.rounded_columns, name], ensure_ascii=False)
            raise NeedsAlteration(
                f"the table {table.name} would round the value in column {name!r}; give the column a wider "
                f"type, or set `rounded_columns = {allowed}`",
                *positions,
            )


def _rows_of(table: Table, entries: Sequence[Entry], settings: Settings) -> list[Fields]:
    """Return the entries' fields, with those of their keys if a key column rounds."""
    if not any(table.columns[name].rounds for name in table.key):
        return [each.fields or {} for each in entries]
    return [key_fields(each.key, table.key, settings) | (each.fields or {}) for each in entries]


def _without_noise(value: bytes, record: Record) -> bytes:
    """Drop nanoseconds, which no column has, and the last digits of a float or of a quotient of Streams."""
    is_computed = are_rows([record]) or bool(hinted_types(record.headers))

    def shortened(found: re.Match[bytes]) -> bytes:
        number = Decimal(found[0].decode())
        is_quotient = is_computed and len(number.as_tuple().digits) >= _QUOTIENT_DIGITS
        is_float = b'"' not in value and not exceeds_double(found[0])
        is_noisy = (is_quotient or is_float) and not found[0].isdigit()
        return f"{number:.{_DOUBLE_DIGITS}g}".encode() if is_noisy else found[0]

    return _NUMBER.sub(shortened, _BEYOND_MICROSECONDS.sub(b"", value))


def postgresql_rounding(output: str, modifier: int, time_format: str | None = None) -> Rounds | None:
    """Return the test for a PostgreSQL type, given its output function and its `atttypmod`."""
    if output == "numeric_out" and modifier >= 0:
        scale = ((modifier - 4) & 0x7FF ^ 0x400) - 0x400  # The lowest eleven bits, with a sign.
        return partial(exceeds_scale, scale)
    if output in _TIME_OUTPUTS:
        return time_rounding(modifier if modifier >= 0 else _MICROSECOND_DIGITS, time_format)
    if output == "date_out":
        return partial(exceeds_date, time_format)
    if output == "interval_out" and modifier >= 0:
        return partial(_exceeds_interval, modifier)
    return {"float4out": exceeds_float, "float8out": exceeds_double}.get(output)


def time_rounding(second_digits: int, time_format: str | None) -> Rounds:
    excess = re.compile(rb":\d\d[.,]\d{%d}0*[1-9]" % second_digits)

    def rounds(value: bytes) -> bool:
        if second_digits < _MICROSECOND_DIGITS and (time_format or b":" not in value):
            value = _SCALAR.sub(partial(_as_iso, time_format), value)
        return excess.search(value) is not None

    return rounds


def exceeds_date(time_format: str | None, value: bytes) -> bool:
    """Return whether a time is not midnight in its own zone, which is how many programs write a date."""
    if not time_format and _PLAIN_DATE.fullmatch(value):
        return False
    return _AFTER_MIDNIGHT.search(_SCALAR.sub(partial(_as_iso, time_format), value)) is not None


def _as_iso(time_format: str | None, found: re.Match[bytes]) -> bytes:
    with suppress(TimeError):  # The column's converter judges other values.
        return read_time(found[0].strip(b'"').decode(), time_format).isoformat().encode()
    return found[0]


def _exceeds_interval(modifier: int, value: bytes) -> bool:
    """Return whether a duration has parts that a type such as `interval(0)` or `interval day` drops."""
    texts = (each.strip(b'"').decode() for each in _SCALAR.findall(value))
    return any(_has_finer_part(modifier, *_interval_parts(modifier, each)) for each in texts)


def _interval_parts(modifier: int, text: str) -> tuple[int, int, int]:
    """Return months, days and nanoseconds. Of text that is not ISO 8601, only a clock or a number counts."""
    if clock := _CLOCK.search(text):
        text = "PT{}H{}M{}S".format(*clock.groups("0"))
    elif modifier & _SECOND and not text.startswith(("P", "-P")):  # A number counts the smallest unit.
        text = f"PT{text}S"
    return interval_of(text) or (0, 0, 0)


def _has_finer_part(modifier: int, months: int, days: int, nanoseconds: int) -> bool:
    if modifier & _SECOND:
        digits = modifier & 0xFFFF
        return digits < _MICROSECOND_DIGITS and bool(nanoseconds % (SECOND_NS // 10**digits))
    if modifier & (_MINUTE | _HOUR):
        return bool(nanoseconds % (SECOND_NS * (60 if modifier & _MINUTE else 3600)))
    if modifier & _DAY:
        return bool(nanoseconds)
    return bool(nanoseconds or days or (months % 12 and not modifier & _MONTH))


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
