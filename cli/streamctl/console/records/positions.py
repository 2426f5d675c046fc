"""Parses the fields From and Until: an offset, or a time as people write it. This module performs no I/O."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, tzinfo

from streamctl.console.rendering import time_text
from streamctl.selection.offset_grammar import Kind, Position, duration_ms, parse_offsets

_MAX_CHARACTERS = 200
_EPOCH = datetime.fromtimestamp(0, UTC)
_AMOUNT = re.compile(
    r"(\d+|an? ) ?(seconds?|secs?|minutes?|mins?|hours?|hrs?|days?|weeks?|[smhdw])(?![a-z]) ?"
)
_CLOCK = re.compile(
    r"(?:^| )(?:at )?(?P<hour>\d\d?)(?=:| ?[ap]m)(?P<rest>:\d\d(?::\d\d(?:\.\d+)?)?)? ?(?P<half>[ap]m)?"
    r" ?(?:z|utc|gmt)?(?P<zone>[-+]\d\d(?::?\d\d)?)?(?= |$)"
)
_DAYS_AGO = {"today": 0, "yesterday": 1}
_NAMED_DATES = ("%d %b %Y", "%d %B %Y", "%b %d %Y", "%B %d %Y")
_NUMERIC_DATES = ("%Y-%m-%d", "%Y/%m/%d", "%d.%m.%Y")
"""03/04/2026 is not among them, because it is in March in some countries and in April in others."""


def parse_bounds(start: str, until: str, *, now_ms: int) -> tuple[Position | None, Position | None]:
    """Parse both fields, of which either may be empty. Raises ValueError.

    Times are in UTC unless they have a zone. A time of day is today's, or in Until that of From's day.
    """
    first = _position(start, now_ms, now_ms) if start.strip() else None
    day_ms = first.value if first and first.kind is Kind.TIME else now_ms
    last = _position(until, now_ms, day_ms) if until.strip() else None
    if first and last and first.kind is last.kind in (Kind.OFFSET, Kind.TIME) and first.value > last.value:
        raise ValueError(
            f"the range from {position_text(first)} until {position_text(last)} ends before it starts"
        )
    return first, last


def position_text(position: Position) -> str:
    """Say how a position was understood."""
    match position.kind:
        case Kind.TIME:
            return f"{time_text(position.value).removesuffix('.000')} UTC"
        case Kind.OFFSET:
            return f"offset {position.value}"
        case Kind.LAST:
            return f"the last {position.value} of each partition"
        case _:
            return f"the {position.kind.value}"


def _position(text: str, now_ms: int, day_ms: int) -> Position:
    text = text.strip()
    if len(text) <= _MAX_CHARACTERS:
        with suppress(ValueError, OverflowError):
            words = " ".join(text.removeprefix("@").lower().replace(", ", " ").split())
            return Position(Kind.TIME, max(0, _time_ms(words, now_ms, day_ms)))
        with suppress(ValueError):
            is_grouped = re.fullmatch(r"\d{1,3}(,\d{3})+", text)  # The console shows offsets as 2,632.
            wanted = parse_offsets(text.replace(",", "") if is_grouped else text, now_ms=now_ms)
            if wanted.stop is None:
                return wanted.start
    raise ValueError(
        f"'{text[:40]}' is neither an offset nor a time; write it like 1200, 14:00, yesterday 2pm, "
        "15 min ago, 31 Jan 08:00 or 2026-01-31 08:00 +01:00"
    )


def _time_ms(words: str, now_ms: int, day_ms: int) -> int:
    if words == "now":
        return now_ms
    amounts = (
        re.sub(r"^last (?=\D)", "1 ", words).removeprefix("last ").removeprefix("-").removesuffix(" ago")
    )
    if not _AMOUNT.sub("", amounts):
        parts = [f"{count if count.isdigit() else 1}{unit[0]}" for count, unit in _AMOUNT.findall(amounts)]
        return now_ms - duration_ms("".join(parts))
    found = _CLOCK.search(words)
    clock = _clock(found) if found else time(tzinfo=UTC)
    named = _CLOCK.sub("", words, count=1).strip()
    day = _date(named, _day_of(now_ms, clock.tzinfo)) if named else _day_of(day_ms, clock.tzinfo)
    return (datetime.combine(day, clock) - _EPOCH) // timedelta(milliseconds=1)


def _clock(found: re.Match[str]) -> time:
    hour = int(found["hour"])
    if found["half"]:
        if not 1 <= hour <= 12:
            raise ValueError("am and pm follow an hour from 1 to 12")
        hour = hour % 12 + (12 if found["half"] == "pm" else 0)
    return time.fromisoformat(f"{hour:02}{found['rest'] or ':00'}{found['zone'] or 'Z'}")


def _day_of(time_ms: int, zone: tzinfo | None) -> date:
    return (_EPOCH + timedelta(milliseconds=time_ms)).astimezone(zone).date()


def _date(words: str, today: date) -> date:
    """Parse a date. One without a year is the latest that is not after today."""
    if words in _DAYS_AGO:
        return today - timedelta(_DAYS_AGO[words])
    attempts = [(words, form, date.max) for form in (*_NUMERIC_DATES, *_NAMED_DATES)]
    attempts += [(f"{words} {today.year - ago}", form, today) for ago in (0, 1) for form in _NAMED_DATES]
    for text, form, latest in attempts:
        with suppress(ValueError):
            if (day := datetime.strptime(text, form).replace(tzinfo=UTC).date()) <= latest:
                return day
    raise ValueError(f"'{words}' is not a date")
