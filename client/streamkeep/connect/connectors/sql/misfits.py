"""Rejects the values that need another type of PostgreSQL column, and says which. No I/O.

The server's own errors name no column, and it cuts the time off a date without one.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from decimal import Decimal
from functools import partial

from streamkeep.connect.connectors.sql.rows import Column, ColumnTypeError, Converter, text_of
from streamkeep.datatypes.values import excerpt
from streamkeep_common.settings.moments import TimeError

Advice = Callable[[str], str]
"""Takes an SQL type, and returns how to give it to the column."""

_INTEGERS = ("smallint", "integer", "bigint")
_BIGINT_DIGITS = 19
_WHOLE = re.compile(r"(-?\d+)\.0+")
_NUMBER = re.compile(r"\s*[-+]?((\d+\.?\d*|\.\d+)(e[-+]?\d+)?|nan|inf(inity)?)\s*", re.IGNORECASE)
_FORMS = {
    **dict.fromkeys(("bigint", "numeric"), _NUMBER),
    "boolean": re.compile("true|false"),
    "uuid": re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.IGNORECASE),
}
_TIME_OF_DAY = re.compile(r"[T ]\d\d?:\d\d")
_ZONE = re.compile(r":\d\d(\.\d+)?(Z|[-+]\d\d(:?\d\d)?)$")
_WITH_ZONE = "timestamp with time zone"


def guarded(column: Column, kind: str, advice: Advice) -> Column:
    """Return a column of the SQL type `kind` with these checks. A user's own column converts more freely."""
    if kind in _INTEGERS:
        column = column._replace(convert=partial(_whole_number, advice))
    if column.made_for and kind not in ("text", "jsonb", "bytea"):
        column = column._replace(convert=partial(_own_value, kind, column.convert, advice))
    return column


def _whole_number(advice: Advice, value: bytes) -> str:
    if (text := text_of(value)).strip().lstrip("-+").isdigit() or not _NUMBER.fullmatch(text):
        return text
    if whole := _WHOLE.fullmatch(text):
        return whole[1]
    raise ColumnTypeError(f"{excerpt(text)} is not an integer; {advice('numeric')}")


def _own_value(kind: str, convert: Converter, advice: Advice, value: bytes) -> object:
    text = text_of(value)
    if kind in _FORMS and not _FORMS[kind].fullmatch(text):
        raise ColumnTypeError(f"{excerpt(text)} is not of the type {kind}; to store it, {advice('text')}")
    if kind == "bigint" and len(text) >= _BIGINT_DIGITS and not -(2**63) <= Decimal(text) < 2**63:
        raise ColumnTypeError(f"{excerpt(text)} does not fit 64 bits; {advice('numeric')}")
    if kind == "date" and _TIME_OF_DAY.search(text):
        wider = _WITH_ZONE if _ZONE.search(text) else "timestamp without time zone"
        raise ColumnTypeError(f"{excerpt(text)} has a time of day; {advice(wider)}")
    try:
        return convert(value)
    except TimeError as error:
        raise ColumnTypeError(f"the value {error}; if it is no time, {advice('text')}") from error
