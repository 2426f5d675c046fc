"""Computes when a schedule ticks. The library cronsim parses cron expressions and handles daylight saving."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import UTC, tzinfo
from itertools import count
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from streamkeep.schedules.ticks import ms_of, time_of
from streamkeep_proto.v1.schedules_pb2 import ScheduleTiming

MAX_CRON_CHARACTERS = 500
_NICKNAMES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_FIELD_LENGTHS = {"minute": 60, "hour": 24, "day": 31, "month": 12, "weekday": 7}


def stored_cron(cron: str) -> str:
    """Return an expression as it is stored, with a nickname spelled out."""
    text = " ".join(cron.split())
    if not text.startswith("@"):
        return text
    if text.lower() not in _NICKNAMES:
        raise ValueError(
            f"cron must have five fields, or be one of {', '.join(_NICKNAMES)}, not {cron[:100]!r}"
        )
    return _NICKNAMES[text.lower()]


def overlong_steps(cron: str) -> Iterator[tuple[str, int]]:
    """Yield the name and the step of each field of a valid expression that ends before its second step."""
    for (name, length), field in zip(_FIELD_LENGTHS.items(), cron.split(), strict=False):
        for step in map(int, re.findall("/([0-9]+)", field)):
            if step > length:
                yield name, step


def ticks_after(timing: ScheduleTiming, after_ms: int) -> Iterator[int]:
    """Yield the ticks that are later than `after_ms`, in ascending order and without end.

    Raises ValueError for an invalid timing, and ImportError if it needs the missing extra `cron`.
    """
    if (every_ms := timing.every_ms) > 0:
        return count(after_ms - after_ms % every_ms + every_ms, every_ms)
    return _cron_ticks(timing.cron, _zone(timing.time_zone), after_ms)


def _cron_ticks(cron: str, zone: tzinfo, after_ms: int) -> Iterator[int]:
    try:
        from cronsim import CronSim, CronSimError
    except ImportError as error:
        raise ImportError("a cron expression needs `pip install 'streamkeep[cron]'`") from error

    # Programs disagree on whether a sixth field means seconds or years.
    if len(cron) > MAX_CRON_CHARACTERS or len(cron.split()) != 5:
        raise ValueError(
            f"cron must have five fields (minute, hour, day, month, weekday), as in '0 3 * * *', and at most "
            f"{MAX_CRON_CHARACTERS} characters, not {cron[:100]!r}"
        )
    try:
        times = CronSim(cron, time_of(after_ms).astimezone(zone))
    except CronSimError as error:
        raise ValueError(f"the cron expression {cron!r} is invalid: {str(error).lower()}") from None
    for time_ms in map(ms_of, times):
        # If it starts in an hour that the clocks repeat, the library can yield times of the first pass.
        if time_ms > after_ms:
            after_ms = time_ms
            yield time_ms
    raise ValueError(f"the cron expression {cron!r} matches no date")


def _zone(name: str) -> tzinfo:
    try:
        return UTC if name == "UTC" else ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise ValueError(
            f"the time zone {name[:100]!r} is unknown; give a name such as 'UTC' or 'Europe/Berlin'"
        ) from None
