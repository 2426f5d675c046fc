"""Parses dates and times for all connectors and transforms. See docs/reference/connect-semantics.md. No I/O.

Error messages begin with a verb, as in "is not a time", because the caller puts a subject in front, such as
the field's name. They do not quote the value, so that records rejected for the same cause have the same
message.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import TypeAlias

from streamkeep_common.settings.moments import TimeError, parse_time, parse_time_of_day

TimeFormats: TypeAlias = str | dict[str, str] | None
"""A `time_format` setting: one unit or `strptime` format for all fields, or one for each field by name."""

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MILLISECOND = timedelta(milliseconds=1)

_NANOSECONDS_IN = {
    "days": 86_400 * 10**9,
    "seconds": 10**9,
    "milliseconds": 10**6,
    "microseconds": 10**3,
    "nanoseconds": 1,
}
_LIKELY_LARGER_UNIT = range(1000, 10**10)
"""The numeric times that are ambiguous unless `time_format` gives their unit.

As milliseconds they are within four months of 1970, but as seconds they reach the year 2286. Smaller numbers
are placeholders, such as 0 and -1.
"""
_MAX_LENGTH = 200
_MAX_DROPPED_ZEROS = 2
_NUMBER = re.compile(r"-?\d+(\.\d+)?([eE][-+]?\d{1,2})?", re.ASCII)
_COMPACT_TIME = re.compile(r"(19|20)\d\d(0[1-9]|1[0-2])(0[1-9]|[12]\d|3[01])([01]\d|2[0-3])([0-5]\d){1,2}")
_OUT_OF_RANGE = "is outside the years 1 to 9999"


def read_time(value: object, time_format: str | None = None) -> datetime:
    """Parse a time to microseconds, keeping its UTC offset. The result is naive if the value has no
    offset."""
    if type(value) not in (str, int, float, Decimal) or len(text := str(value).strip()) > _MAX_LENGTH:
        raise TimeError("is not a time")
    try:
        return _read(text, time_format)
    except OverflowError:
        raise TimeError(_OUT_OF_RANGE) from None


def read_instant(value: object, time_format: str | None = None) -> datetime:
    """Parse a time and convert it to UTC. A time without an offset is assumed to be in UTC."""
    return _in_utc(read_time(value, time_format))


def read_date(value: object, time_format: str | None = None) -> date:
    """Parse a date, or a date with a time, and return the date as written.

    Raises TimeError if the date is ambiguous, because the time falls on another day in UTC. The date as
    written is still used if the time is midnight or the value matches a `strptime` format in `time_format`.
    """
    # Midnight is how many programs write a plain date, so it is not ambiguous.
    moment = read_time(value, time_format)
    if moment.time() == time() or moment.date() == _in_utc(moment).date():
        return moment.date()
    if time_format and read_formatted(str(value).strip(), time_format):
        return moment.date()
    raise TimeError(
        "is on one day in its own zone and on another in UTC; for the day in UTC, cast it to a timestamp "
        "with a transform, or for the day as written, set time_format to its format, such as "
        '"%Y-%m-%dT%H:%M:%S%z"'
    )


def read_time_of_day(text: str, *, keeps_offset: bool = False) -> time:
    """Parse a time of day without a date. It is converted to UTC unless `keeps_offset` is set."""
    moment = parse_time_of_day(text.strip(), EPOCH.date())
    return moment.timetz() if keeps_offset else _in_utc(moment).time()


def read_formatted(text: str, pattern: str) -> datetime | None:
    """Parse `text` with a `strptime` format. Return None if it does not match or is ambiguous."""
    moment = _strptime(text, pattern)
    if moment is None or not text.isdigit() or "%f" in pattern:
        return moment
    # strptime lets fields be short, so it would take 2024111 for either 11 January or 1 November.
    dropped_zeros = len(EPOCH.strftime(pattern)) - len(text)
    if dropped_zeros > _MAX_DROPPED_ZEROS:
        return None
    padded = {text}
    for _ in range(dropped_zeros):
        padded = {f"{each[:index]}0{each[index:]}" for each in padded for index in range(len(each))}
    return moment if {_strptime(each, pattern) for each in padded} - {None} == {moment} else None


def time_of_ms(timestamp_ms: int | None) -> datetime:
    """Convert a record's timestamp in milliseconds to a datetime in UTC."""
    try:
        return EPOCH + (timestamp_ms or 0) * MILLISECOND
    except OverflowError:
        raise ValueError(f"the timestamp {_OUT_OF_RANGE}") from None


def iso_text(moment: datetime, timespec: str = "auto") -> str:
    """Format a time as ISO 8601, with `Z` for UTC."""
    return moment.isoformat(timespec=timespec).replace("+00:00", "Z")


def format_of(formats: TimeFormats, field: str) -> str | None:
    """Return the unit or format that a `time_format` setting gives for one field, or None."""
    return formats.get(field) if isinstance(formats, dict) else formats


def check_formats(formats: TimeFormats) -> None:
    """Raise ValueError if a `time_format` setting is invalid."""
    for each in formats.values() if isinstance(formats, dict) else [formats]:
        if each is not None and each not in _NANOSECONDS_IN and (not has_year(each) or "%Z" in each):
            raise ValueError(
                f"time_format: {each!r} must be {', '.join(_NANOSECONDS_IN)}, "
                'or a strptime format with a year and without %Z, such as "%d/%m/%Y %H:%M"'
            )


def has_year(pattern: str) -> bool:
    """Return whether `pattern` is a valid `strptime` format that includes the year."""
    example = datetime(2024, 3, 25, tzinfo=UTC)
    try:
        return datetime.strptime(example.strftime(pattern), pattern).year == example.year
    except (ValueError, re.error):
        return False


def _strptime(text: str, pattern: str) -> datetime | None:
    try:
        return datetime.strptime(text, pattern)
    except ValueError:
        return None


def _read(text: str, time_format: str | None) -> datetime:
    is_number = _NUMBER.fullmatch(text) is not None
    if time_format in _NANOSECONDS_IN:
        return _since_epoch(text, time_format) if is_number else _read_iso(text)
    if time_format is None:
        return _read_number(text) if is_number else _read_iso(text)
    if moment := read_formatted(text, time_format):
        return moment
    if is_number or not (moment := parse_time(text)):
        raise TimeError(f"does not match time_format {time_format!r}")
    return moment


def _read_number(text: str) -> datetime:
    if len(text) == len("YYYYMMDD"):
        with suppress(TimeError):
            return _read_iso(text)
    if int(abs(Decimal(text))) in _LIKELY_LARGER_UNIT:
        raise TimeError(
            "looks like seconds or days since 1970 rather than milliseconds; "
            'set time_format to its unit, such as "seconds"'
        )
    if _COMPACT_TIME.fullmatch(text):
        pattern = "%Y%m%d%H%M%S"[: len(text) - 2]
        raise TimeError(
            f'could be a date with a time; set time_format to "{pattern}" or "milliseconds" (if it is a '
            "number of ms since 1970)"
        )
    try:
        return _since_epoch(text, "milliseconds")
    except OverflowError:
        raise TimeError(
            f'{_OUT_OF_RANGE} as milliseconds; set time_format to its unit, such as "microseconds"'
        ) from None


def _since_epoch(number: str, unit: str) -> datetime:
    return EPOCH + timedelta(microseconds=Fraction(number) * _NANOSECONDS_IN[unit] // 1000)


def _read_iso(text: str) -> datetime:
    if not (moment := parse_time(text)):
        raise TimeError(
            "is not an ISO 8601 time or a number since 1970; "
            'set time_format to its format, such as "%d/%m/%Y %H:%M"'
        )
    return moment


def _in_utc(moment: datetime) -> datetime:
    try:
        return moment.astimezone(UTC) if moment.tzinfo else moment.replace(tzinfo=UTC)
    except OverflowError:
        raise TimeError(f"{_OUT_OF_RANGE} in UTC") from None
