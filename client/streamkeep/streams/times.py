"""Converts user-supplied durations and times into milliseconds."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import TypeAlias

from streamkeep.user_values import whole_number
from streamkeep_common.limits import MAX_TIMESTAMP_MS
from streamkeep_common.settings.types import duration

Duration: TypeAlias = str | timedelta
"""A timedelta, or a whole number with one of the units ms, s, m, h and d: "500ms", "30m", "7d"."""

Instant: TypeAlias = int | str | datetime
"""Milliseconds since 1970, a datetime, or ISO 8601 text. A time without a zone is UTC."""

NO_TIME = -(2**62)
"""A time that is earlier than every record."""

END_OF_TIME = 2**62
"""A time that is later than every record, window and timer."""

_DURATION = duration(0, MAX_TIMESTAMP_MS)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)


@lru_cache(maxsize=256)
def duration_ms(given: Duration, what: str, *, minimum: int = 0) -> int:
    """Convert a duration to milliseconds. Raises ValueError, naming the argument `what`, if it is invalid or
    below `minimum`."""
    text = f"{given // _MILLISECOND}ms" if isinstance(given, timedelta) else str(given)
    message = f"{what} must be a duration of at least {minimum}ms, such as '30s' or '2h', not {given!r}"
    try:
        length_ms = _DURATION.parse(text)
    except ValueError:
        raise ValueError(message) from None
    if length_ms < minimum or text.isdecimal():
        raise ValueError(message)
    return length_ms


def duration_text(length_ms: int) -> str:
    """Format a duration in the largest unit that divides it, such as "1h" for 3,600,000 ms. Step names use
    this form, so they do not depend on whether the user wrote "60m" or "1h".
    """
    whole = ((unit, size) for unit, size in reversed(_DURATION.units) if length_ms % size == 0)
    unit, size = next(whole) if length_ms else ("s", 1)
    return f"{length_ms // size}{unit}"


def instant_ms(given: object) -> int:
    """Convert an `Instant` to milliseconds since 1970. Raises TypeError or ValueError if it is invalid or
    outside the range of record timestamps."""
    if isinstance(given, str):
        given = datetime.fromisoformat(given)
    if isinstance(given, datetime):
        given = ((given if given.tzinfo else given.replace(tzinfo=UTC)) - _EPOCH) // _MILLISECOND
    if not isinstance(given, int) and (number := whole_number(given)) is not None:
        given = number
    if not isinstance(given, int):
        raise TypeError(f"a time must be an int of milliseconds, a datetime or ISO 8601 text, not {given!r}")
    if not 0 <= given <= MAX_TIMESTAMP_MS:
        raise ValueError(f"a time must be between 0 and {MAX_TIMESTAMP_MS} ms since 1970, not {given}")
    return given
