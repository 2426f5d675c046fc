"""Parses the numbers, dates and booleans in CSV cells. No I/O.

Each `read_` function returns the cell as JSON text, or None if the cell is not in the format that it parses.
Numbers are converted as text, never through a float, so they keep all their digits.
"""

from __future__ import annotations

import re
from datetime import datetime

from streamkeep.datatypes.times import read_formatted

_MONTHS = "january february march april may june july august september october november december"
_MONTH_NUMBERS = {name[:size]: n for n, name in enumerate(_MONTHS.split(), 1) for size in (3, 4, None)}
_NUMBERS = {
    mark: re.compile(
        rf"(?P<sign>[-+\u2212]?)(?=[{mark}]?\d)"
        rf"(?P<whole>\d*|[1-9]\d{{0,2}}(?:[{group}'\u2019\xa0\u202f]\d{{3}})+)"
        rf"(?:[{mark}](?P<fraction>\d+))?(?P<exponent>[eE][-+]?\d{{1,3}})?",
        re.ASCII,
    )
    for mark, group in (".,", ",.")
}
_IDENTIFIER = re.compile(r"-?0\d[\d.,]*|\+\d{7,}|-?\d{16,}|\d+(\.\d+){3}|\d\d+[eE]\d+")
_PLAIN_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,14}")
_ISO = re.compile(r"\d{4}-\d\d-\d\d([T ]\d\d?:\d\d[\w :.+-]{0,32})?")
_TIME = r"(?:,? (?P<hour>\d\d?):(?P<minute>\d\d)(?::(?P<second>\d\d))?(?:\s?(?P<half>[ap])m)?)?"
_DAY_FIRST, _MONTH_FIRST, *_UNAMBIGUOUS = (
    re.compile(date + _TIME, re.IGNORECASE)
    for date in (
        r"(?P<day>\d\d?)[/-](?P<month>\d\d?)[/-](?P<year>[12]\d{3})",
        r"(?P<month>\d\d?)[/-](?P<day>\d\d?)[/-](?P<year>[12]\d{3})",
        r"(?P<day>\d\d?)\.(?P<month>\d\d?)\.(?P<year>(19|20)\d\d)",
        r"(?P<year>[12]\d{3})/(?P<month>\d\d?)/(?P<day>\d\d?)",
        r"(?P<day>\d\d?)[ -](?P<month>[a-z]{3,9})[ -](?P<year>[12]\d{3})",
        r"(?P<month>[a-z]{3,9}) (?P<day>\d\d?),? (?P<year>[12]\d{3})",
    )
)


def is_identifier(cell: str) -> bool:
    """Return whether the cell looks like an identifier that conversion to a number would damage: a postal
    code, a phone number, a long or hexadecimal id, or an IP address."""
    return _IDENTIFIER.fullmatch(cell) is not None


def is_plain_integer(cell: str) -> bool:
    """Return whether the cell is a plain integer of up to 15 digits, which is already valid JSON."""
    return _PLAIN_INTEGER.fullmatch(cell) is not None


def read_number(cell: str, mark: str) -> str | None:
    """Return the cell as a JSON number, or None if it is not a number with the decimal mark `mark`. Thousands
    separators are allowed."""
    if not (found := _NUMBERS[mark].fullmatch(cell)):
        return None
    sign = "" if found["sign"] in ("", "+") else "-"
    whole = "".join(filter(str.isdigit, found["whole"])).lstrip("0") or "0"
    fraction = f".{found['fraction']}" if found["fraction"] else ""
    return f"{sign}{whole}{fraction}{found['exponent'] or ''}"


def read_boolean(cell: str) -> str | None:
    """Return the cell as a JSON boolean, or None unless it is `true` or `false` in any letter case."""
    return cell.lower() if cell.lower() in ("true", "false") else None


def read_date(cell: str, *, day_first: bool) -> str | None:
    """Return the cell as an ISO 8601 date in a JSON string, or None if it is not a date. The year must have
    four digits, and a time of day may follow."""
    return _read_date(cell, [_DAY_FIRST if day_first else _MONTH_FIRST, *_UNAMBIGUOUS])


def is_number_or_date(cell: str) -> bool:
    """Return whether the cell is a number or a date in any supported format."""
    is_date = read_date(cell, day_first=True) or read_date(cell, day_first=False)
    return bool(is_date or read_number(cell, ".") or read_number(cell, ","))


def read_formatted_date(cell: str, date_format: str) -> str | None:
    """Return the cell as an ISO 8601 date in a JSON string. The cell must match the user's `strptime` format
    `date_format` or an unambiguous built-in format. Return None otherwise.
    """
    if (time := read_formatted(cell, date_format)) is None:
        return _read_date(cell, _UNAMBIGUOUS)
    return _iso(time, with_time=re.search("%[HIXTRc]", date_format) is not None)


def _read_date(cell: str, spellings: list[re.Pattern[str]]) -> str | None:
    if _ISO.fullmatch(cell):
        return f'"{cell}"'
    for spelling in spellings:
        if found := spelling.fullmatch(cell):
            try:
                return _iso(_time_of(found), with_time=found["hour"] is not None)
            except ValueError:
                return None
    return None


def _time_of(found: re.Match[str]) -> datetime:
    month = _MONTH_NUMBERS.get(found["month"].lower()) or int(found["month"])
    hour, minute, second = (int(found[part] or 0) for part in ("hour", "minute", "second"))
    if found["half"]:
        if hour > 12 and found["half"].lower() == "a":
            raise ValueError("an hour above 12 is not valid with AM")
        hour = hour % 12 + (12 if found["half"].lower() == "p" else 0)
    return datetime(int(found["year"]), month, int(found["day"]), hour, minute, second)


def _iso(time: datetime, *, with_time: bool) -> str:
    return f'"{(time if with_time else time.date()).isoformat()}"'
