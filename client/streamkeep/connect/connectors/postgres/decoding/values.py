"""Turns PostgreSQL's text output into values for the JSON encoder, without losing a digit. No I/O."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Mapping
from decimal import Decimal
from functools import partial
from typing import NamedTuple, TypeAlias

from msgspec import Raw

from streamkeep.connect.connectors.postgres.offset import CHAR_OID
from streamkeep.datatypes.declarations import (
    ANY,
    MAX_DECIMAL_DIGITS,
    TEXT,
    ColumnType,
    decimal_type,
    list_type,
)

Converter: TypeAlias = Callable[[bytes], object]

OUTPUT_SETTINGS = {
    "datestyle": "ISO",
    "intervalstyle": "iso_8601",
    "timezone": "UTC",
    "extra_float_digits": "3",
    "bytea_output": "hex",
}
"""The PostgreSQL session settings that produce the text formats which this module parses."""

_MONEY = 790
_NUMERIC = 1700
_MODIFIER_BASE = 4
_ESCAPE = re.compile(rb"\\(.)", re.DOTALL)


class DerivedType(NamedTuple):
    """A PostgreSQL type that is a domain over `base` or, if `delimiter` is set, an array of it."""

    base: int
    delimiter: str | None


class Reading(NamedTuple):
    """How to read the values of a PostgreSQL type, and the column type that they have in tables."""

    convert: Converter
    column_type: ColumnType = ANY

    def modified(self, modifier: int) -> Reading:
        """Return the reading for a column with this `atttypmod`, which has the size of a `numeric`."""
        return self._replace(column_type=_sized(self.column_type, modifier - _MODIFIER_BASE))


def _sized(column_type: ColumnType, size: int) -> ColumnType:
    if column_type.kind == "list":
        return list_type(_sized(column_type.children[0], size))
    return (
        decimal_type(size >> 16, size & 0xFFFF)
        if column_type.kind == "decimal" and size >= 0
        else column_type
    )


class Types:
    """Provides the value converter for each type in a database. Values of unknown types remain text."""

    def __init__(
        self, derived: Mapping[int, DerivedType], money_scale: int, *, keeps_padding: bool = False
    ) -> None:
        self._derived = derived
        self._money_type = decimal_type(MAX_DECIMAL_DIGITS, money_scale)
        self._simple: dict[int, Converter] = {**_BUILT_IN, _MONEY: partial(_money, money_scale)}
        if not keeps_padding:
            self._simple[CHAR_OID] = _without_padding

    def reading(self, oid: int) -> Reading:
        return Reading(self.converter(oid), self._column_type(oid))

    def _column_type(self, oid: int) -> ColumnType:
        if oid == _MONEY:
            return self._money_type
        if oid not in self._derived:
            return ColumnType(_COLUMN_KINDS[oid]) if oid in _COLUMN_KINDS else TEXT
        base, delimiter = self._derived[oid]
        return self._column_type(base) if delimiter is None else list_type(self._column_type(base))

    def converter(self, oid: int) -> Converter:
        if oid not in self._derived:
            return self._simple.get(oid, bytes.decode)
        base, delimiter = self._derived[oid]
        if delimiter is None:
            return self.converter(base)
        tokens = rb'[{}]|"(?:[^"\\]++|\\.)*+"|[^{}%b]+' % re.escape(delimiter.encode())
        return partial(_array, re.compile(tokens, re.DOTALL), self.converter(base))


def _without_padding(text: bytes) -> str:
    """Do as PostgreSQL's cast to text does, so that the value equals the texts that it joins there."""
    return text.rstrip(b" ").decode()


def _float(text: bytes) -> float | str:
    return text.decode() if text in (b"NaN", b"Infinity", b"-Infinity") else float(text)


def _timestamp(text: bytes) -> str:
    if text.endswith(b" BC"):
        return text.decode()
    return text.decode().replace(" ", "T").replace("+00", "Z")


def _bytea(text: bytes) -> str:
    return base64.b64encode(bytes.fromhex(text[2:].decode())).decode()


def _money(scale: int, text: bytes) -> str:
    """Convert a PostgreSQL `money` value in any locale's format to a decimal string."""
    # The connector cannot choose the locale, because `lc_monetary` determines what the stored integer means.
    sign = "-" if b"-" in text or b"(" in text else ""
    digits = re.sub(rb"\D", b"", text).decode()
    return format(Decimal(f"{sign}{digits}e-{scale}"), "f")


def _array(tokens: re.Pattern[bytes], convert: Converter, text: bytes) -> object:
    if not text.endswith(b"}"):
        return text.decode()  # A dropped type whose name only looked like an array's.
    levels: list[list[object]] = [[]]
    # Bounds such as `[0:2]=` may precede the first brace.
    for token in tokens.findall(text, text.index(b"{")):
        if token == b"{":
            levels.append([])
        elif token == b"}":
            finished = levels.pop()
            levels[-1].append(finished)
        elif token.startswith(b'"'):
            levels[-1].append(convert(_ESCAPE.sub(rb"\1", token[1:-1])))
        else:
            levels[-1].append(None if token == b"NULL" else convert(token))
    return levels[0][0]


_BUILT_IN: dict[int, Converter] = {
    16: lambda text: text == b"t",  # bool
    17: _bytea,
    20: int,  # int8
    21: int,  # int2
    23: int,  # int4
    26: int,  # oid
    114: Raw,  # json
    700: _float,
    701: _float,
    1114: _timestamp,
    1184: _timestamp,  # timestamptz
    3802: Raw,  # jsonb
}
_COLUMN_KINDS = {
    16: "boolean",
    17: "binary",
    **dict.fromkeys((20, 21, 23, 26), "integer"),
    **dict.fromkeys((114, 3802), "json"),
    700: "float",
    701: "double",
    _NUMERIC: "decimal",
    1082: "date",
    1083: "time",
    1114: "local_timestamp",
    1184: "timestamp",
    1186: "interval",
    2950: "uuid",
}
