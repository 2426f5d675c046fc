"""What users pass, as the SDK goes on with it: numbers, texts and bytes may be of other classes than Python's
own (numpy's, enumerations), and times in another unit than ms."""

from __future__ import annotations

import warnings
from operator import index

_SECONDS_OF_OUR_TIME = range(10**9, 10**10)
"""2001 to 2286."""

_INT64 = range(-(2**63), 2**63)


def whole_number(given: object) -> int | None:
    """The number, of whatever class it is; None for what is no whole number, as 1.0 and True are none."""
    if given.__class__ is int:
        return given
    if isinstance(given, bool):
        return None
    try:
        return index(given)  # type: ignore[arg-type]
    except TypeError:
        return None


def partition_number(given: object) -> int:
    """TypeError for what is no number of a partition."""
    number = whole_number(given)
    if number is None:
        raise TypeError(f"a partition is a whole number, not {given!r}")
    return number


def offset_of(given: object) -> int:
    """ValueError for what is no offset, nor a number that stands for one."""
    offset = whole_number(given)
    if offset is None or offset not in _INT64:
        raise ValueError(f"an offset is a whole number, not {given!r}")
    return offset


def time_to_read_from(given: object) -> int:
    """What AtTime() was given. ValueError for what is no time; a warning if it is in seconds."""
    time_ms = whole_number(given)
    if time_ms is None or time_ms not in _INT64:
        raise ValueError(f"AtTime takes a whole number of ms since 1970-01-01 UTC, not {given!r}")
    warn_of_seconds("an AtTime", time_ms, "so all that was written since is later")
    return time_ms


def warn_of_seconds(what: str, time_ms: int, consequence: str) -> None:
    """If it looks like a present time in seconds. The words are the same for all such times, so that Python
    shows them once."""
    if time_ms in _SECONDS_OF_OUR_TIME:
        warnings.warn(
            f"{what} of ten digits is early in 1970, {consequence}: is it in seconds?", stacklevel=3
        )


def check_max_records(max_records: int) -> None:
    """ValueError unless it is a positive whole number."""
    if not isinstance(max_records, int) or max_records < 1:
        raise ValueError(f"max_records is a whole number of at least 1, not {max_records!r}")
