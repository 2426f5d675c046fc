"""The Python value of an interval that has months, which a timedelta cannot express. No I/O."""

from __future__ import annotations

from calendar import monthrange
from datetime import date, timedelta
from functools import total_ordering
from typing import Any

from streamkeep.datatypes.ticks import interval_of, interval_text

_MONTH = timedelta(days=30)


@total_ordering
class Interval:
    """A number of months and a timedelta, which behave as in PostgreSQL: they are added to a date by the
    calendar, and compared as if a month had 30 days.
    """

    __slots__ = ("months", "rest")

    def __init__(self, months: int, rest: timedelta) -> None:
        self.months = months
        self.rest = rest

    @property
    def length(self) -> timedelta:
        return self.months * _MONTH + self.rest

    def total_seconds(self) -> float:
        return self.length.total_seconds()

    def __add__(self, other: Any) -> Any:
        if isinstance(other, Interval):
            return Interval(self.months + other.months, self.rest + other.rest)
        if isinstance(other, timedelta):
            return Interval(self.months, self.rest + other)
        if not isinstance(other, date):
            return NotImplemented
        year, month = divmod(other.year * 12 + other.month - 1 + self.months, 12)
        day = min(other.day, monthrange(year, month + 1)[1])
        return other.replace(year, month + 1, day) + self.rest

    __radd__ = __add__

    def __neg__(self) -> Interval:
        return Interval(-self.months, -self.rest)

    def __sub__(self, other: Any) -> Any:
        return self + -other

    def __rsub__(self, other: Any) -> Any:
        return -self + other

    def __eq__(self, other: object) -> bool:
        return bool(self.length == as_length(other))

    def __lt__(self, other: Any) -> bool:
        return bool(self.length < as_length(other))

    def __hash__(self) -> int:
        return hash(self.length)

    def __str__(self) -> str:
        days = int(self.rest / timedelta(days=1))
        microseconds = (self.rest - timedelta(days)) // timedelta(microseconds=1)
        return interval_text((self.months, days, microseconds * 1_000))

    def __repr__(self) -> str:
        return f"Interval({self.months}, {self.rest!r})"


def read_interval(text: object) -> Interval | timedelta:
    """Parse an ISO 8601 duration. The result is a timedelta unless it has months or years."""
    if (parts := interval_of(text)) is None:
        raise ValueError("it is not an ISO 8601 duration")
    months, days, nanoseconds = parts
    rest = timedelta(days, microseconds=nanoseconds // 1_000)
    return Interval(months, rest) if months else rest


def as_length(value: Any) -> Any:
    """Return the timedelta that an `Interval` equals. Any other value is returned as it is."""
    return value.length if type(value) is Interval else value
