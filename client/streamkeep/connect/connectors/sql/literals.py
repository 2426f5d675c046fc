"""Converts JSON values to PostgreSQL literals. No I/O.

Times are parsed here, including those inside arrays and ranges, because PostgreSQL's own parsing is too
lenient. It drops the UTC offset of a `timestamp`, guesses the order in 01/02/2024, and accepts `today`.
"""

from __future__ import annotations

import re
from decimal import Decimal
from functools import partial

import msgspec

from streamkeep.connect.connectors.sql.rows import NULL, Converter, text_of
from streamkeep.datatypes.ticks import USUAL_TIMES, interval_of
from streamkeep.datatypes.times import read_date, read_instant, read_time, read_time_of_day

TIME_OUTPUTS = ("date_out", "timestamp_out", "timestamptz_out")
"""The names of PostgreSQL's text output functions (`pg_type.typoutput`) for dates and timestamps. A column's
type is recognized by its output function."""

_BEYOND_PYTHON = re.compile(
    r"[-+]?infinity|(\d{5,7}|\d{4}(?=.* BC$))-\d\d-\d\d"
    r"([T ][\d:.]+(Z|\+00(:00)?|(?P<offset>[-+][\d:]+))?)?( BC)?",
    re.IGNORECASE,
)
"""Matches infinity and the times outside the years 1 to 9999, as PostgreSQL writes them. Python's `datetime`
cannot hold them.
"""
_END_OF_DAY = re.compile(r"24:00(:00(\.0+)?)?|23:59:60(\.0+)?")
_BOUND = r'(?:"[^"]*+"|[^",()\[\]])*+'
_RANGE = re.compile(rf"([\[(])({_BOUND}),({_BOUND})([\])])")
_NUMBER = r"-?\d+(?:\.\d+)?"
_PLAIN_VALUES = {
    **dict.fromkeys(("int2out", "int4out", "int8out"), r"-?\d{1,18}"),
    **dict.fromkeys(("numeric_out", "float4out", "float8out"), f'{_NUMBER}|"{_NUMBER}"'),
    **dict.fromkeys(("textout", "varcharout"), r'"[^"\\\0-\x1f]*+"'),
    "boolout": "true|false",
    "uuid_out": '"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"',
    "date_out": f'"{USUAL_TIMES["date"]}"',
    "timestamp_out": f'"{USUAL_TIMES["local_timestamp"]}"',
    "timestamptz_out": f'"{USUAL_TIMES["timestamp"]}"',
}
"""By output function, the JSON values that are literals already, and that pass the checks of `misfits.py`."""


def plain_lines(output: str, time_format: str | None) -> re.Pattern[bytes] | None:
    """Return a column's `plain_lines`. Under a time format, ISO 8601 may mean something else."""
    if output not in _PLAIN_VALUES or (time_format and output in TIME_OUTPUTS):
        return None
    return re.compile(rf"(?:(?:{_PLAIN_VALUES[output]})\n)++".encode())


def time_literal(output: str, time_format: str | None, value: bytes) -> str:
    found = _BEYOND_PYTHON.fullmatch(text := text_of(value))
    if found and (output == "timestamptz_out" or not found["offset"]):
        return text
    if output == "date_out":
        return read_date(text, time_format).isoformat()
    return (read_time if output == "timestamptz_out" else read_instant)(text, time_format).isoformat()


def time_of_day_literal(value: bytes, *, keeps_offset: bool) -> str:
    if _END_OF_DAY.match(text := text_of(value)) and (keeps_offset or _END_OF_DAY.fullmatch(text)):
        return text
    return read_time_of_day(text, keeps_offset=keeps_offset).isoformat()


def interval_literal(value: bytes) -> str:
    """Give each part of a negative ISO 8601 duration its own sign, as PostgreSQL requires."""
    if not (text := text_of(value)).startswith("-P") or (parts := interval_of(text)) is None:
        return text
    return f"P{parts[0]}M{parts[1]}DT{Decimal(parts[2]).scaleb(-9):f}S"


def ranges_literal(convert: Converter, value: bytes) -> str:
    """Return a PostgreSQL range or multirange literal in which each bound has been passed through `convert`.
    The rest of the syntax is left for the server to validate.
    """
    text = text_of(value)
    if re.search(r"[\[(]", _RANGE.sub("", text)):
        raise ValueError("the value is not a range such as [2024-03-25,2024-03-26)")
    bound = partial(_bound, convert)
    return _RANGE.sub(lambda found: f"{found[1]}{bound(found[2])},{bound(found[3])}{found[4]}", text)


def array_literal(convert: Converter, delimiter: str, value: bytes) -> str:
    def literal(element: bytes) -> str:
        if element == NULL:
            return "NULL"
        # In an array of JSON, an inner array is a document and not a dimension.
        if element.startswith(b"[") and convert is not bytes.decode:
            return array_literal(convert, delimiter, element)
        return _quoted(convert(element))

    elements = msgspec.json.decode(value, type=list[msgspec.Raw])
    return "{" + delimiter.join(literal(bytes(element)) for element in elements) + "}"


def _bound(convert: Converter, text: str) -> str:
    return _quoted(convert(msgspec.json.encode(text.replace('"', "").strip()))) if text else ""


def _quoted(value: object) -> str:
    return '"' + str(value).replace("\\", "\\\\").replace('"', '\\"') + '"'
