"""Converts user-supplied durations and times into milliseconds."""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta
from functools import lru_cache
from typing import TypeAlias

from streamkeep._program.user_values import whole_number
from streamkeep.datatypes.times import EPOCH, MILLISECOND
from streamkeep_common.limits import MAX_TIMESTAMP_MS
from streamkeep_common.settings.durations import UNITS_MS, parse_duration_ms
from streamkeep_common.settings.moments import parse_moment

Duration: TypeAlias = str | timedelta
"""A timedelta, or whole numbers with the units ms, s, m, h, d and w: "500ms", "1h30m", "7d"."""

Instant: TypeAlias = int | str | date
"""Milliseconds since 1970, a datetime, a date, or ISO 8601 text. A time without a zone is UTC."""

NO_TIME = -(2**62)
"""A time that is earlier than every record."""

END_OF_TIME = 2**62
"""A time that is later than every record, window and timer."""

LIKELY_SECONDS = range(10**9, 10**10)
"""Times that lie in early 1970 as milliseconds, and after 2001 as seconds."""

YEAR_10000_MS = 253_402_300_800_000
"""No datetime is this late, but every time after 1978 is if it is in microseconds."""

_NAME_UNITS = ("d", "h", "m", "s", "ms")
"""Without weeks: stored state is found by step names, and those say 7d."""


@lru_cache(maxsize=256)
def duration_ms(given: Duration, what: str, *, minimum: int = 0) -> int:
    """Convert a duration to milliseconds. Raises ValueError, naming the argument `what`, if it is invalid or
    below `minimum`."""
    text = f"{given // MILLISECOND}ms" if isinstance(given, timedelta) else str(given)
    length_ms = parse_duration_ms(text)
    if length_ms is None or not minimum <= length_ms <= MAX_TIMESTAMP_MS:
        raise ValueError(
            f"{what} must be a duration of at least {minimum}ms, such as '30s' or '2h', not {given!r}"
        )
    return length_ms


def duration_text(length_ms: int) -> str:
    """Format a duration in the largest unit that divides it, such as "1h" for 3,600,000 ms. Step names use
    this form, so they do not depend on whether the user wrote "60m" or "1h".
    """
    unit = next(each for each in _NAME_UNITS if length_ms % UNITS_MS[each] == 0) if length_ms else "s"
    return f"{length_ms // UNITS_MS[unit]}{unit}"


def instant_ms(given: object) -> int:
    """Convert an `Instant` to milliseconds since 1970. Raises TypeError or ValueError if it is invalid or
    outside the range of record timestamps."""
    if isinstance(given, str):
        given = parse_moment(given)
    if type(given) is date:
        given = datetime(given.year, given.month, given.day, tzinfo=UTC)
    if isinstance(given, datetime):
        given = ((given if given.tzinfo else given.replace(tzinfo=UTC)) - EPOCH) // MILLISECOND
    if not isinstance(given, int) and (number := whole_number(given)) is not None:
        given = number
    if not isinstance(given, int):
        raise TypeError(f"a time must be an int of milliseconds, a datetime or ISO 8601 text, not {given!r}")
    if not 0 <= given <= MAX_TIMESTAMP_MS:
        raise ValueError(f"a time must be between 0 and {MAX_TIMESTAMP_MS} ms since 1970, not {given}")
    return given
