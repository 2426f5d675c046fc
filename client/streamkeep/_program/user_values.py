"""Validates and normalizes the numbers that users pass to the SDK. It converts integer types such as numpy's
to `int`, and warns of timestamps that seem to be in seconds.
"""

from __future__ import annotations

import warnings
from operator import index

_SECONDS_OF_OUR_TIME = range(10**9, 10**10)
"""Unix times in seconds from the year 2001 to 2286. A millisecond timestamp in this range was probably given
in seconds by mistake, so it causes a warning.
"""

_INT64 = range(-(2**63), 2**63)


def whole_number(given: object) -> int | None:
    """Convert any integer type to an int. Returns None for other values, including 1.0 and True."""
    if given.__class__ is int:
        return given
    if isinstance(given, bool):
        return None
    try:
        return index(given)  # type: ignore[arg-type]
    except TypeError:
        return None


def partition_number(given: object) -> int:
    """Return a partition number as an int. Raises TypeError if it is not an integer."""
    number = whole_number(given)
    if number is None:
        raise TypeError(f"a partition must be a whole number, not {given!r}")
    return number


def offset_of(given: object) -> int:
    """Return an offset as an int. Negative values are allowed, since some calls give them a special meaning.
    Raises ValueError unless the offset is a 64-bit integer.
    """
    offset = whole_number(given)
    if offset is None or offset not in _INT64:
        raise ValueError(f"an offset must be a whole number, not {given!r}")
    return offset


def time_to_read_from(given: object) -> int:
    """Validate the argument of `AtTime`. Raises ValueError if it is invalid; warns if it looks like
    seconds."""
    time_ms = whole_number(given)
    if time_ms is None or time_ms not in _INT64:
        raise ValueError(f"AtTime takes a whole number of ms since 1970-01-01 UTC, not {given!r}")
    warn_of_seconds("an AtTime", time_ms, "so it selects the oldest record")
    return time_ms


def warn_of_seconds(what: str, time_ms: int, consequence: str) -> None:
    """Warn if `time_ms` looks like a present-day Unix time in seconds instead of milliseconds. The warning
    omits the value, so that Python shows it only once.
    """
    if time_ms in _SECONDS_OF_OUR_TIME:
        warnings.warn(
            f"{what} of ten digits is early in 1970, {consequence}: is it in seconds?", stacklevel=3
        )


def check_max_records(max_records: int) -> None:
    """Raise ValueError unless `max_records` is a positive integer."""
    if not isinstance(max_records, int) or max_records < 1:
        raise ValueError(f"max_records must be a whole number of at least 1, not {max_records!r}")
