"""Dates, times and durations as numbers, with more digits and years than Python's own types have. No I/O."""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import NamedTuple, Self

SECOND_NS = 10**9
DAY_NS = 86_400 * SECOND_NS
INFINITY_NS = 10**40
"""Stands for PostgreSQL's time `infinity`. It is beyond the range of every column type."""

_EPOCH = datetime(1970, 1, 1)
_CYCLE_YEARS, _CYCLE_DAYS = 400, 146_097
"""The Gregorian calendar repeats after this time."""
_CLOCK = r"([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d)(?:\.(\d{1,9})0*)?)?"
_TIME_OF_DAY = re.compile(_CLOCK, re.ASCII)
_ISO = re.compile(
    rf"([-+]?\d{{4,9}})-(\d\d)-(\d\d)(?:[T ]{_CLOCK}(Z| UTC| ?[-+](?:[01]\d|2[0-3])(?::?[0-5]\d)?)?)?( BC)?",
    re.ASCII,
)
_USUAL_DATE = (
    r"(?:19|20|21)(?:\d\d-(?:(?:0[1-9]|1[0-2])-(?:0[1-9]|1\d|2[0-8])|(?:0[13-9]|1[0-2])-(?:29|30)"
    r"|(?:0[13578]|1[02])-31)|(?:0[48]|[2468][048]|[13579][26])-02-29)"
)
_USUAL_LOCAL = rf"{_USUAL_DATE}[T ](?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:\.\d{{1,6}})?"
USUAL_TIMES = {
    "date": _USUAL_DATE,
    "local_timestamp": _USUAL_LOCAL,
    "timestamp": rf"{_USUAL_LOCAL}(?:Z|[-+](?:0\d|1[0-4]):[0-5]\d)",
}
"""ASCII patterns for the way in which most programs write each kind of moment. They match only valid times,
which every type of their kind holds exactly, and which PostgreSQL reads just as `moment_of` does.
"""
_PART = r"(?:(-?\d{1,20})%s)?"
_DURATION = re.compile(
    rf"(-?)P(?=.){_PART % 'Y'}{_PART % 'M'}{_PART % 'W'}{_PART % 'D'}"
    rf"(?:T(?=.){_PART % 'H'}{_PART % 'M'}(?:(-?\d{{1,20}}(?:\.\d{{1,9}})?)S)?)?",
    re.ASCII,
)


class Moment(NamedTuple):
    """A "date", "time", "timestamp" or "local_timestamp", in nanoseconds since 1970 or since midnight."""

    kind: str
    nanoseconds: int


class Ticks(int):
    """A decoded time that Python's types cannot hold: the stored number, together with its meaning."""

    kind: str
    unit_ns: int

    @classmethod
    def of(cls, count: int, kind: str, unit_ns: int) -> Self:
        ticks = cls(count)
        ticks.kind, ticks.unit_ns = kind, unit_ns
        return ticks


def moment_of(value: object) -> Moment | None:
    """Return the moment of a decoded time or of ISO 8601 text, or None if `value` is neither."""
    if isinstance(value, str):
        return _parse(value)
    if isinstance(value, Ticks):
        return Moment(value.kind, value * value.unit_ns)
    if isinstance(value, datetime):
        kind, zone = ("local_timestamp", None) if value.utcoffset() is None else ("timestamp", UTC)
        return Moment(kind, nanoseconds_in(value - _EPOCH.replace(tzinfo=zone)))
    if isinstance(value, date):
        return Moment("date", nanoseconds_in(value - _EPOCH.date()))
    if isinstance(value, time) and value.tzinfo is None:
        return Moment("time", nanoseconds_in(datetime.combine(_EPOCH, value) - _EPOCH))
    return None


def nanoseconds_in(duration: timedelta) -> int:
    return duration // timedelta(microseconds=1) * 1_000


def moment_text(moment: Moment) -> str:
    """Format a moment as ISO 8601. A year outside 0 to 9999 has a sign."""
    days, rest_ns = divmod(moment.nanoseconds, DAY_NS)
    cycles, days = divmod(days, _CYCLE_DAYS)
    near = _EPOCH + timedelta(days, rest_ns // SECOND_NS)
    year = near.year + cycles * _CYCLE_YEARS
    day = f"{year:04}-{near:%m-%d}" if 0 <= year <= 9_999 else f"{year:+05}-{near:%m-%d}"
    clock = f"{near:%H:%M:%S}" + f".{rest_ns % SECOND_NS:09}".rstrip("0").rstrip(".")
    return {"date": day, "time": clock, "timestamp": f"{day}T{clock}Z"}.get(moment.kind, f"{day}T{clock}")


def interval_of(value: object) -> tuple[int, int, int] | None:
    """Return the months, days and nanoseconds of a timedelta or an ISO 8601 duration, or else None."""
    if isinstance(value, timedelta):
        return 0, 0, nanoseconds_in(value)
    if not isinstance(value, str) or not (found := _DURATION.fullmatch(value)):
        return None
    years, months, weeks, days, hours, minutes = (int(each or 0) for each in found.groups()[1:7])
    nanoseconds = (hours * 60 + minutes) * 60 * SECOND_NS + int(Decimal(found[8] or 0).scaleb(9))
    sign = -1 if found[1] else 1
    return sign * (years * 12 + months), sign * (weeks * 7 + days), sign * nanoseconds


def interval_text(interval: tuple[int, int, int]) -> str:
    """Format months, days and nanoseconds as an ISO 8601 duration. Their signs may differ."""
    sign = -1 if max(interval) <= 0 and any(interval) else 1
    months, days, nanoseconds = (sign * part for part in interval)
    seconds = f"{Decimal(nanoseconds).scaleb(-9).normalize():f}"
    calendar = (f"{months}M" if months else "") + (f"{days}D" if days else "")
    return f"{'-' if sign < 0 else ''}P{calendar}" + (f"T{seconds}S" if nanoseconds or not calendar else "")


def _parse(text: str) -> Moment | None:
    if found := _TIME_OF_DAY.fullmatch(text):
        return Moment("time", _clock_ns(*found.groups()))
    if not (found := _ISO.fullmatch(text)):
        return None
    year, month, day, hour, minute, second, fraction, zone, era = found.groups()
    cycles, near_year = divmod((1 - int(year) if era else int(year)) - _EPOCH.year, _CYCLE_YEARS)
    try:
        days = (datetime(_EPOCH.year + near_year, int(month), int(day)) - _EPOCH).days + cycles * _CYCLE_DAYS
    except ValueError:
        return None
    if hour is None:
        return Moment("date", days * DAY_NS)
    nanoseconds = days * DAY_NS + _clock_ns(hour, minute, second, fraction)
    if zone is None:
        return Moment("local_timestamp", nanoseconds)
    digits = re.sub(r"\D", "", zone).ljust(4, "0")
    offset_ns = _clock_ns(digits[:2], digits[2:], None, None)
    return Moment("timestamp", nanoseconds + (offset_ns if "-" in zone else -offset_ns))


def _clock_ns(hour: str, minute: str, second: str | None, fraction: str | None) -> int:
    seconds = (int(hour) * 60 + int(minute)) * 60 + int(second or 0)
    return seconds * SECOND_NS + int((fraction or "").ljust(9, "0"))
