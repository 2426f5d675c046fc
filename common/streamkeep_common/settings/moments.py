"""The one grammar for times as text: ISO 8601, with AM, PM and named zones. This module performs no I/O.

`datetime.fromisoformat` is not enough, because it takes 08.30 for 0.3 s after eight, and a date's UTC offset
for a time of day.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

_ZONE_OFFSETS = {
    **dict.fromkeys(("Z", "UTC", "GMT", "WET"), "+00"),
    **dict.fromkeys(("CET", "WEST"), "+01"),
    **dict.fromkeys(("CEST", "EET", "SAST"), "+02"),
    **{"EEST": "+03", "HKT": "+08", "AWST": "+08", "JST": "+09", "AEST": "+10", "AEDT": "+11"},
    **{"NZST": "+12", "NZDT": "+13", "EDT": "-04", "EST": "-05", "MDT": "-06", "MST": "-07", "PDT": "-07"},
}
"""The UTC offsets of unambiguous zone abbreviations. CST, IST, BST and PST each have several meanings."""
_CLOCK = (
    r"(?P<hour>\d\d|\d(?=:))(?::?(?P<minute>[0-5]\d)(?::?(?P<second>[0-5]\d|60)(?:[.,](?P<fraction>\d+))?)?)?"
    r"(?: ?(?P<half>[AP])M)?"
    rf" ?(?P<offset>{'|'.join(_ZONE_OFFSETS)}|[-+]\d\d(?::?[0-5]\d){{0,2}})?"
)
_TIME_OF_DAY = re.compile(rf"(?=\d\d?:|\d{{6}}){_CLOCK}", re.ASCII | re.IGNORECASE)
_ISO = re.compile(
    r"(?P<date>\d{4}-\d\d-\d\d|\d{8}|\d{4}-?W\d\d(?:-?\d)?)"
    rf"(?:[T _]{_CLOCK}(?:[ \[](?P<zone>UTC|[A-Z]+(?:/[\w+-]+)+)\]?)?)?",
    re.ASCII | re.IGNORECASE,
)
_DATE_WITH_OFFSET = re.compile(r"^(\d{4}-?\d\d-?\d\d)(Z|-\d\d:\d\d|\+\d\d(?::?\d\d)?)$", re.ASCII)
"""A date with a UTC offset, as XML Schema writes it. 2024-03-25-10 is refused: it could name an hour."""
_COMMON_ISO = re.compile(r"\d{4}-\d\d-\d\d([T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[-+]\d\d:[0-5]\d)?)?", re.ASCII)
"""The forms that most records have, and that the fast `fromisoformat` reads rightly."""


class TimeError(ValueError):
    """A value is not a time, or is ambiguous. The message begins with a verb, to follow a field's name."""


def parse_moment(text: str) -> datetime:
    """Parse a time, in UTC unless it has a zone. Raises ValueError, which quotes the text."""
    try:
        moment = parse_time(text)
    except TimeError as error:
        raise ValueError(f"{text!r} {error}") from None
    if moment is None:
        raise ValueError(f"{text!r} is not an ISO 8601 time, such as 2024-03-25T08:30:00Z")
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


def parse_time(text: str) -> datetime | None:
    """Parse a time, or a date as its midnight. The result is naive if the text has no zone.

    Returns None for text of another form. Raises TimeError for a time that is impossible or ambiguous.
    """
    if _COMMON_ISO.fullmatch(text):
        try:
            return datetime.fromisoformat(text)
        except ValueError:
            pass  # It may be 24:00 or a leap second. Otherwise the grammar names the fault.
    if not (found := _ISO.fullmatch(_DATE_WITH_OFFSET.sub(r"\1T00:00\2", text))):
        return None
    try:
        day = date.fromisoformat(found["date"])
    except ValueError:
        raise TimeError("is not a valid calendar date") from None
    moment = _on_day(day, found)
    return _in_zone(moment, found["zone"]) if found["zone"] and not moment.tzinfo else moment


def parse_time_of_day(text: str, day: date) -> datetime:
    """Parse a time without a date, and return it on `day`. Raises TimeError."""
    if not (found := _TIME_OF_DAY.fullmatch(text)):
        raise TimeError("is not a time of day such as 14:30:00")
    return _on_day(day, found)


def _on_day(day: date, clock: re.Match[str]) -> datetime:
    """Combine a date with the time of day in the regular expression match `clock`. 24:00 rolls over to the
    next day, and a leap second to the next minute.
    """
    minute, second, fraction, offset = clock.group("minute", "second", "fraction", "offset")
    seconds = _hour_of(clock) * 3600 + int(minute or 0) * 60 + int(second or 0)
    microseconds = int(fraction[:6].ljust(6, "0")) if fraction else 0
    if seconds > 86_400 or (microseconds and clock["hour"] == "24"):
        raise TimeError("has a time of day after 24:00")
    midnight = datetime(day.year, day.month, day.day, tzinfo=_zone_of(offset) if offset else None)
    try:
        return midnight + timedelta(0, seconds, microseconds)
    except OverflowError:
        raise TimeError("is outside the years 1 to 9999") from None


def _hour_of(clock: re.Match[str]) -> int:
    hour, half = int(clock["hour"] or 0), (clock["half"] or "").upper()
    if half == "A" and hour > 12:
        raise TimeError("has an hour that is not valid with AM")
    if half == "P" and hour < 12:
        return hour + 12
    return 0 if half == "A" and hour == 12 else hour


def _zone_of(offset: str) -> tzinfo:
    offset = _ZONE_OFFSETS.get(offset.upper(), offset)
    digits = offset[1:].replace(":", "").ljust(6, "0")
    if int(digits[:2]) > 23:
        raise TimeError("has a UTC offset of more than a day")
    size = timedelta(hours=int(digits[:2]), minutes=int(digits[2:4]), seconds=int(digits[4:]))
    return timezone(-size if offset[0] == "-" else size)


def _in_zone(moment: datetime, name: str) -> datetime:
    try:
        local = moment.replace(tzinfo=ZoneInfo(name))
    except (ZoneInfoNotFoundError, ValueError, IsADirectoryError):
        raise TimeError("names an unknown time zone") from None
    if local.utcoffset() != local.replace(fold=1).utcoffset():
        raise TimeError("is repeated or skipped when the clocks of its zone change; give its UTC offset")
    return local
