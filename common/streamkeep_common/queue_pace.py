"""The notation and the limits of a work queue's rate and pauses. This module performs no I/O."""

from __future__ import annotations

import re

from streamkeep_common.errors import InvalidRequestError
from streamkeep_common.settings.durations import UNITS_MS, parse_duration_ms
from streamkeep_proto.v1.queues_pb2 import QueueRate

MAX_RATE_JOBS = 1_000_000
MAX_PAUSE_MS = UNITS_MS["h"]
MAX_REASON_CHARACTERS = 200

_RATE = re.compile(r"([0-9]{1,19})/(.{1,40})")
_RANGE = f"1 to {MAX_RATE_JOBS:,} jobs in a period from a second to a day"


def parse_rate(text: str) -> QueueRate:
    """Return the rate that a text such as `10/s` or `1/5s` stands for. Raises ValueError if there is none."""
    if isinstance(text, str) and (match := _RATE.fullmatch(text)):
        jobs, period_ms = int(match[1]), UNITS_MS.get(match[2]) or parse_duration_ms(match[2]) or 0
        if is_valid_rate(jobs, period_ms):
            return QueueRate(jobs=jobs, period_ms=period_ms)
    raise ValueError(f"a rate is {_RANGE}, such as '10/s', '500/m', '20/h' or '1/5s', not {text!r}")


def rate_text(rate: QueueRate) -> str:
    """Format a rate as `parse_rate` reads it."""
    unit = next((each for each in "dhms" if rate.period_ms % UNITS_MS[each] == 0), "ms")
    count = rate.period_ms // UNITS_MS[unit]
    return f"{rate.jobs}/{'' if count == 1 else count}{unit}"


def is_valid_rate(jobs: int, period_ms: int) -> bool:
    return 1 <= jobs <= MAX_RATE_JOBS and UNITS_MS["s"] <= period_ms <= UNITS_MS["d"]


def check_rate(rate: QueueRate) -> None:
    """Raise unless a queue can be given this rate, in which 0 jobs stand for no limit."""
    if rate.jobs and not is_valid_rate(rate.jobs, rate.period_ms):
        raise InvalidRequestError(f"a rate is {_RANGE}, not {rate.jobs} in {rate.period_ms} ms")


def pause_reason(text: str) -> str:
    """Return a handler's explanation as one short line that is safe to store and to show."""
    return "".join(each if each.isprintable() else " " for each in text[:MAX_REASON_CHARACTERS]).strip()
