"""The functions that define tumbling, hopping, daily, sliding and session windows, and the `Window` result
type.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from functools import lru_cache
from typing import Generic, Literal, TypeVar
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from msgspec import Struct

from streamkeep.streams.times import Duration, duration_ms, duration_text

V = TypeVar("V")

MAX_OVERLAP = 10_000
"""The most hopping windows that one record may belong to."""

_DAY_MS = 86_400_000
_LONGEST_DAY_MS = 32 * 3_600_000
"""An upper bound on the length of a calendar day: no time zone has had a longer one since 1970."""
_CALENDAR_CYCLE_DAYS = 146_097
"""The number of days in 400 years, after which the Gregorian calendar repeats."""


class Window(Struct, Generic[V]):
    """The result of one window of one key. The window runs from `start_ms` up to but not including
    `end_ms`."""

    start_ms: int
    end_ms: int
    value: V


@dataclass(frozen=True, slots=True)
class WindowSpec:
    """A window definition, as returned by `tumbling`, `hopping`, `daily`, `sliding` or `session`.

    `size_ms` is the window's length. For session windows it is the inactivity gap, and for daily windows it
    is an upper bound on the length of a day.
    """

    kind: Literal["fixed", "sliding", "session"]
    size_ms: int
    every_ms: int = 0
    grace_ms: int = 0
    emits_updates: bool = False
    zone: str = ""
    lateness_ms: int = 0
    states_grace: bool = False
    states_lateness: bool = False
    """These two say whether the program has passed `grace` and `allowed_lateness`."""

    @property
    def accepts_ms(self) -> int:
        """Return how long after its end a window accepts records."""
        return self.grace_ms + self.lateness_ms

    def end_of(self, start: int) -> int:
        """Return the end of the tumbling, hopping or daily window that begins at `start`."""
        return local_day(self.zone, start)[1] if self.zone else start + self.size_ms

    @property
    def name(self) -> str:
        if self.zone:
            return "daily-" + self.zone.replace("/", "-").replace("+", "plus")
        size = duration_text(self.size_ms)
        if self.kind != "fixed":
            return f"{self.kind}-{size}"
        return size if self.every_ms == self.size_ms else f"{size}-every-{duration_text(self.every_ms)}"


def tumbling(size: Duration) -> WindowSpec:
    """Define windows of one size without gaps or overlap, aligned to 1970-01-01 00:00 UTC."""
    return hopping(size, size)


def hopping(size: Duration, every: Duration) -> WindowSpec:
    """Define overlapping windows of length `size`, with a new one starting at each multiple of `every`."""
    size_ms, every_ms = duration_ms(size, "size", minimum=1), duration_ms(every, "every", minimum=1)
    if not every_ms <= size_ms <= every_ms * MAX_OVERLAP:
        raise ValueError(f"the size of hopping windows must be 1 to {MAX_OVERLAP} times `every`")
    return WindowSpec("fixed", size_ms, every_ms)


def daily(zone: str | ZoneInfo) -> WindowSpec:
    """Define one window for each calendar day in an IANA time zone, such as "Europe/Berlin". A day has 23 or
    25 hours when the clocks change. If the change skips midnight, the day begins at the first local time that
    exists.
    """
    zone = zone.key if isinstance(zone, ZoneInfo) else zone
    try:
        ZoneInfo(zone)
    except (ZoneInfoNotFoundError, ValueError, TypeError, OSError):
        raise ValueError(
            f"{zone!r} is not a known time zone; use an IANA name such as 'Europe/Berlin' "
            "(a system without a time zone database needs `pip install tzdata`)"
        ) from None
    return WindowSpec("fixed", _LONGEST_DAY_MS, zone=zone)


def local_day(zone: str, time_ms: int) -> tuple[int, int]:
    """Return the start and end timestamps of the calendar day in `zone` that contains `time_ms`."""
    midnights = _midnights_around(zone, time_ms // _DAY_MS)
    position = bisect_right(midnights, time_ms)
    return midnights[position - 1], midnights[position]


@lru_cache(maxsize=1024)
def _midnights_around(zone: str, utc_day: int) -> list[int]:
    # Timestamps can be later than the year 9999, which is the last one that datetime supports.
    skipped_days = max(0, utc_day // _CALENDAR_CYCLE_DAYS - 1) * _CALENDAR_CYCLE_DAYS
    days = (date(1970, 1, 1) + timedelta(utc_day - skipped_days + offset) for offset in range(-2, 4))
    # With fold=0, a repeated midnight is the first one, and a skipped midnight is the moment of the change.
    seconds = (datetime.combine(day, time(), ZoneInfo(zone)).timestamp() for day in days)
    return [int(each) * 1000 + skipped_days * _DAY_MS for each in seconds]


def sliding(size: Duration) -> WindowSpec:
    """Define sliding windows. For each record there is one window, which ends with that record and covers the
    records of the same key during the preceding `size`.
    """
    return WindowSpec("sliding", duration_ms(size, "size", minimum=1))


def session(gap: Duration) -> WindowSpec:
    """Define windows that group a key's records that are less than `gap` apart. A window ends `gap` after its
    last record."""
    return WindowSpec("session", duration_ms(gap, "gap", minimum=1))
