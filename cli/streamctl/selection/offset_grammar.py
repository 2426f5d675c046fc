"""The offset grammar of `consume -O`: where to start in each partition, and where to stop.

    start              the log start offset
    end                the end of the log, so that only new records are read
    N                  an offset
    -N                 the last N records of each partition
    @TIME              the first record at or after a time: ms since 1970, 2013-01-31, 2013-01-31T08:00:00Z,
                       or before now: @-90s, @-1h30m, @-2d. A date or duration may stand alone: 1h30m.
    A:B                from A up to, not including, B; either may be left out (start, end)

A time of day needs a date, because 14:30 alone would mean the offsets from 14 to 30.

The caller supplies the current time, and looks up the resulting positions. This module performs no I/O.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from enum import Enum

from streamkeep_common.limits import MAX_TIMESTAMP_MS
from streamkeep_common.settings.durations import parse_duration_ms
from streamkeep_common.settings.moments import parse_moment

_EPOCH = datetime.fromtimestamp(0, UTC)
_YEAR_MS = 31_556_952_000
_CLOCK_BEFORE = re.compile(r"([T ]|\d{4}-?\d\d-?\d\d[^\d:])\s*(\d\d?(:\d\d?)?|[\d:.,]+[^:]*[+-]\d\d?)$")
_CLOCK_AFTER = re.compile(r"\d\d?(?!\d)")
_TIME_OF_DAY = re.compile(r"@?\d{1,2}:\d\d(:\d\d(\.\d+)?)?\s*([Zz]|[AaPp][Mm]|[+-]\d\d(:?\d\d)?)?")
_PLAIN_TIME = re.compile(r"\d{4}-\d\d-\d\d.*|(\d+(ms|[smhdw]))+")
_NAMES = {"start": "start", "beginning": "start", "earliest": "start", "end": "end", "latest": "end"}
MAX_OFFSET = 2**63 - 1
_MAX_CHARACTERS = 200
_LIKELY_MS = range(10**12, 10**13)
"""The years 2001 to 2286. Any other number is more likely in another unit, or a date such as 20130131."""
_LIKELY_DATES = range(1970_01_01, 2100_01_01)
_OTHER_UNITS = {"seconds": range(10**9, 10**10), "microseconds": range(10**15, 10**16)}


class OffsetSyntaxError(ValueError):
    """The text does not follow the grammar. The message lists the valid forms."""


class Kind(Enum):
    """The ways in which a user can specify a position in a partition."""

    START = "start"
    END = "end"
    OFFSET = "offset"
    LAST = "last"
    TIME = "time"


@dataclass(frozen=True, slots=True)
class Position:
    """A start or stop position that the user gave, to be resolved to an offset in each partition.

    Depending on `kind`, `value` is an offset, a number of records before the end, or a time in ms since 1970.
    """

    kind: Kind
    value: int = 0


@dataclass(frozen=True, slots=True)
class OffsetRange:
    """A start position and an optional, exclusive stop position."""

    start: Position
    stop: Position | None = None


def parse_offsets(text: str, *, now_ms: int) -> OffsetRange:
    """Parse a position or a range. Raises OffsetSyntaxError."""
    if len(text.strip()) > _MAX_CHARACTERS:
        raise OffsetSyntaxError(f"'{text[:40]}...' is too long: use at most {_MAX_CHARACTERS} characters")
    if text.startswith("@"):
        _refuse_time_of_day(text)
    first, colon, last = _split(text.strip())
    if not colon:
        return OffsetRange(_position(first, now_ms))
    return _range(_position(first or "start", now_ms), _position(last or "end", now_ms), text)


def parse_position(text: str, *, now_ms: int) -> Position:
    """Parse one position, where a range has no meaning. Raises OffsetSyntaxError."""
    _refuse_time_of_day(text)
    wanted = parse_offsets(text, now_ms=now_ms)
    if wanted.stop is not None:
        raise OffsetSyntaxError(f"'{text}' is a range: give one offset or time")
    return wanted.start


def parse_span(start: str, until: str | None, *, now_ms: int) -> OffsetRange:
    """Parse a start position and an optional --until position into a range. Raises OffsetSyntaxError.

    If `until` is None, `start` may itself be a range.
    """
    wanted = parse_offsets(start, now_ms=now_ms)
    if until is None:
        return wanted
    _refuse_time_of_day(until)
    stop = parse_offsets(until, now_ms=now_ms)
    if wanted.stop is not None or stop.stop is not None:
        raise OffsetSyntaxError("a range A:B and --until cannot be used together")
    return _range(wanted.start, stop.start, f"{start}:{until}")


def since(text: str) -> str:
    """Convert a --since value to the syntax of `consume -O`. A plain number is a timestamp, not an offset.

    Raises OffsetSyntaxError for a range of offsets.
    """
    text = text.strip()
    _refuse_time_of_day(text)
    if re.fullmatch(r"@?\d+:\d+", text):
        raise OffsetSyntaxError(f"'{text}' is a range of offsets, not a time; use -O for ranges")
    return text if _PLAIN_TIME.fullmatch(text) or text.startswith("@") else f"@{text}"


def unit_question(wanted: OffsetRange, text: str) -> str | None:
    """Return a warning if a timestamp in `text` looks like something other than ms since 1970."""
    return next((_question(number) for number in _unlikely_numbers(wanted, text)), None)


def refuse_misread_time(wanted: OffsetRange, text: str) -> None:
    """Raise OffsetSyntaxError for a timestamp that cannot be meant as ms since 1970.

    It lies after or before every record, so a command would delete, skip or repeat them all.
    """
    for number in _unlikely_numbers(wanted, text):
        if number >= _LIKELY_MS.stop:
            raise OffsetSyntaxError(f"{_question(number)} To pass all records, use `end`.")
        if number in _OTHER_UNITS["seconds"] or as_date(number):
            raise OffsetSyntaxError(_question(number))


def as_date(number: int) -> date | None:
    """Return the day for which a number such as 20130131 may stand."""
    try:
        return date.fromisoformat(str(number)) if number in _LIKELY_DATES else None
    except ValueError:
        return None


def _unlikely_numbers(wanted: OffsetRange, text: str) -> list[int]:
    written = {int(digits) for digits in re.findall(r"(?<=@)\d{1,19}\b(?!-)", text)}
    times_ms = [each.value for each in (wanted.start, wanted.stop) if each and each.kind is Kind.TIME]
    return [each for each in times_ms if each in written and each != 0 and each not in _LIKELY_MS]


def _question(number: int) -> str:
    meaning = f"{number} ms since 1970 is in the year {1970 + number // _YEAR_MS}"
    for unit, numbers in _OTHER_UNITS.items():
        if number in numbers:
            return f"{meaning}: is it in {unit}?"
    return f"{meaning}: write a date as 2013-01-31T08:00, and a time ago as 1h30m."


def _refuse_time_of_day(text: str) -> None:
    if _TIME_OF_DAY.fullmatch(text):
        raise OffsetSyntaxError(
            f"'{text}' is a time of day without a date; use 2013-01-31T14:30 (UTC), or 1h30m (ago)"
        )


def _range(start: Position, stop: Position, text: str) -> OffsetRange:
    if start.kind is stop.kind and start.kind in (Kind.OFFSET, Kind.TIME) and start.value > stop.value:
        raise OffsetSyntaxError(f"the range '{text}' ends before it starts")
    return OffsetRange(start, stop)


def _split(text: str) -> tuple[str, str, str]:
    """Split at the colon of a range, ignoring the colons inside a time such as `T08:00:00-05:00`."""
    for match in re.finditer(":", text):
        before, after = text[: match.start()], text[match.end() :]
        if not (_CLOCK_BEFORE.search(before) and _CLOCK_AFTER.match(after)):
            return before, ":", after
    return text, "", ""


def _position(text: str, now_ms: int) -> Position:
    if text in _NAMES:
        return Position(Kind(_NAMES[text]))
    if text.startswith("@"):
        return Position(Kind.TIME, _time_ms(text[1:], now_ms))
    if _PLAIN_TIME.fullmatch(text):
        return Position(
            Kind.TIME, _time_ms(f"-{text}" if parse_duration_ms(text) is not None else text, now_ms)
        )
    if re.fullmatch(r"-?\d{1,19}", text) and abs(int(text)) <= MAX_OFFSET:
        return Position(Kind.LAST, -int(text)) if text.startswith("-") else Position(Kind.OFFSET, int(text))
    if re.fullmatch(r"-?[1-9]\d+", text):
        raise OffsetSyntaxError(f"'{text}' is too large: use an offset of at most {MAX_OFFSET}")
    raise OffsetSyntaxError(
        f"'{text}' is not an offset: use start, end, N, -N (the last N), @TIME, @-1h, or a range A:B"
    )


def _time_ms(text: str, now_ms: int) -> int:
    """Parse a time into a valid timestamp. Times before 1970 become 0, which precedes every record."""
    time_ms = _parse_time_ms(text, now_ms)
    if time_ms > MAX_TIMESTAMP_MS:
        raise OffsetSyntaxError(f"'@{text}' is too late: the largest timestamp is {MAX_TIMESTAMP_MS} ms")
    return max(time_ms, 0)


def _parse_time_ms(text: str, now_ms: int) -> int:
    if re.fullmatch(r"\d{1,19}", text):
        return int(text)
    if text.startswith("-"):
        return now_ms - duration_ms(text[1:])
    try:
        moment = parse_moment(text)
    except ValueError:
        raise OffsetSyntaxError(
            f"'@{text}' is not a time: use @1357034400000 (ms), @2013-01-31, @2013-01-31T08:00:00Z or @-1h"
        ) from None
    return (moment - _EPOCH) // timedelta(milliseconds=1)


def duration_ms(text: str) -> int:
    """Parse a duration such as `90s`, `1h30m`, `250ms` or `2d` into ms. Raises OffsetSyntaxError."""
    length_ms = parse_duration_ms(text)
    if length_ms is None:
        raise OffsetSyntaxError(
            f"'{text}' is not a duration: use a number with ms, s, m, h, d or w, as in 1h30m"
        )
    return length_ms


def needs_time(position: Position | None) -> bool:
    """Return whether the position needs an offset lookup by time."""
    return position is not None and position.kind is Kind.TIME


def resolve(position: Position, *, log_start: int, end: int, found: int | None) -> int:
    """Return the offset of a position in one partition.

    For a TIME or LAST position, `found` is the offset that a search of the partition returned. If it is None,
    no record is that recent, and `end` is returned. An OFFSET position is returned unchanged, so that an
    offset out of range causes an error instead of silently skipping records.
    """
    match position.kind:
        case Kind.START:
            return log_start
        case Kind.END:
            return end
        case Kind.LAST | Kind.TIME:
            return end if found is None else found
        case Kind.OFFSET:
            return position.value
