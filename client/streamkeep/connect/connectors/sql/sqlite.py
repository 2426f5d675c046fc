"""Writes to SQLite. SQLite accepts any value in any column, so the sink has to validate values itself."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from decimal import Decimal
from functools import partial

import msgspec
import sqlalchemy as sa

from streamkeep.connect.connectors.sql.dialect import (
    Dialect,
    binary_of,
    boolean_of,
    decimal_of,
    float_of,
    integer_of,
)
from streamkeep.connect.connectors.sql.rounding import exceeds_date, exceeds_double, exceeds_sqlite_numeric
from streamkeep.connect.connectors.sql.rows import Column, Converter, Table, text_of
from streamkeep.datatypes.times import format_of, iso_text, read_date, read_time, read_time_of_day

_COLUMNS = sa.text("select name, upper(type) from pragma_table_xinfo(:name, :schema)")
_EXACT_DECIMAL = "DECIMAL_EXACT"
_NUMBER = re.compile(r"\s*[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?\s*", re.ASCII)
_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,17}")
_NATIVE_TIME = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:[0-5]\d(\.\d+)?)?(Z|[-+]\d\d:\d\d)?", re.ASCII)
"""The timestamp formats that SQLite's date functions understand, including a UTC offset."""
_NATIVE_TIME_OF_DAY = re.compile(r"\d\d:\d\d(:[0-5]\d(\.\d+)?)?(Z|[-+]\d\d:\d\d)?", re.ASCII)
_NATIVE_NUMBER = re.compile(r"(?!(19|20)\d{6}$)-?\d{1,10}(\.\d+)?", re.ASCII)
"""Matches the numbers that SQLite itself understands as times: Unix seconds and Julian days.

Dates such as 20240325 do not match.
"""


class ExactDecimal(sa.types.UserDefinedType[Decimal]):
    """A numeric column for which the sink rejects the values that SQLite would round."""

    cache_ok = True

    def get_col_spec(self, **_options: object) -> str:
        return _EXACT_DECIMAL


class SqliteDialect(Dialect):
    """Describes SQLite tables by their columns' declared type names. SQLAlchemy's types are not used, because
    it reports every name that it does not know as NUMERIC."""

    def describe(self, name: str) -> Table | None:
        if (table := super().describe(name)) is None:
            return None
        found = self._connection.execute(_COLUMNS, {"name": name, "schema": self._schema or "main"})
        types = {column: declared for column, declared in found}  # noqa: C416 - rows are not plain pairs
        columns = {each: self._typed(column, each, types[each]) for each, column in table.columns.items()}
        return replace(table, columns=columns)

    def _typed(self, column: Column, name: str, declared: str) -> Column:
        if declared in ("", "ANY"):
            return column._replace(convert=_untyped, kind="untyped")
        if declared in ("JSON", "JSONB"):
            return column._replace(convert=bytes.decode, kind="json")
        time_format = format_of(self._time_formats, name)
        convert = _converter_of(declared, time_format)
        if declared == "DATE":
            return column._replace(convert=convert, kind="scalar", rounds=partial(exceeds_date, time_format))
        rounds = exceeds_double if convert is float_of else None
        return column._replace(
            convert=convert,
            kind="text" if convert in (text_of, _other) else "scalar",
            rounds=exceeds_sqlite_numeric if convert is _decimal else rounds,
            holds="binary" if convert is binary_of else "text" if convert is text_of else None,
        )


def _converter_of(declared: str, time_format: str | None) -> Converter:
    converters: dict[str, Callable[[bytes], object]] = {
        r"\b(BIG|SMALL|TINY|MEDIUM|U|HUGE)?INT(EGER|\d*)\b": integer_of,
        r"CHAR|CLOB|TEXT": text_of,
        r"BLOB|BYTEA|BINARY": binary_of,
        r"REAL|FLOA|DOUB": float_of,
        r"^BOOL": boolean_of,
        rf"^{_EXACT_DECIMAL}$": _exact_decimal,
        r"^(NUM|DEC)|MONEY|CURRENCY|SERIAL|LONG": _decimal,
        r"TIMESTAMP|DATETIME": partial(_timestamp, time_format),
        r"^DATE$": lambda value: read_date(text_of(value), time_format).isoformat(),
        r"^TIME(TZ)?\b": _time_of_day,
    }
    return next((convert for names, convert in converters.items() if re.search(names, declared)), _other)


def _decimal(value: bytes) -> str:
    return str(decimal_of(value))


def _exact_decimal(value: bytes) -> str:
    number = decimal_of(value)
    if not number.is_finite() or exceeds_sqlite_numeric(str(number).encode()):
        raise ValueError(
            f"SQLite cannot store {text_of(value)[:100]} as a number, of which it keeps 15 digits; declare "
            "the column as TEXT to keep such values, or as NUMERIC and list it in rounded_columns"
        )
    return str(number)


def _timestamp(time_format: str | None, value: bytes) -> str:
    if _NATIVE_NUMBER.fullmatch(text := text_of(value)) and time_format is None:
        return text
    moment = read_time(text, time_format)
    return text if _NATIVE_TIME.fullmatch(text) and "%" not in (time_format or "") else iso_text(moment)


def _time_of_day(value: bytes) -> str:
    moment = read_time_of_day(text := text_of(value), keeps_offset=True)
    return text if _NATIVE_TIME_OF_DAY.fullmatch(text) else moment.isoformat()


def _untyped(value: bytes) -> object:
    if value.startswith((b'"', b"[", b"{")):
        return text_of(value)
    return integer_of(value) if value.lstrip(b"-").isdigit() else msgspec.json.decode(value)


def _other(value: bytes) -> str:
    """Convert a JSON value to text for a column whose declared type SQLite does not know, such as UUID.

    Raises ValueError if SQLite would alter the text by storing it as a number.
    """
    text = text_of(value)
    if value.startswith(b'"') and _NUMBER.fullmatch(text) and not _is_kept_as_number(text):
        raise ValueError("SQLite would change this text into a number; declare the column as TEXT")
    return text


def _is_kept_as_number(text: str) -> bool:
    number = float(text)
    return bool(_INTEGER.fullmatch(text)) or (not number.is_integer() and f"{number:.15g}" == text)
