"""Turns PostgreSQL's text output into values for the JSON encoder, without losing a digit. No I/O."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Mapping
from decimal import Decimal
from functools import partial
from typing import NamedTuple, TypeAlias

from msgspec import Raw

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
_ESCAPE = re.compile(rb"\\(.)", re.DOTALL)


class DerivedType(NamedTuple):
    """A PostgreSQL type that is a domain over `base` or, if `delimiter` is set, an array of it."""

    base: int
    delimiter: str | None


class Types:
    """Provides the value converter for each type in a database. Values of unknown types remain text."""

    def __init__(self, derived: Mapping[int, DerivedType], money_scale: int) -> None:
        self._derived = derived
        self._simple: dict[int, Converter] = {**_BUILT_IN, _MONEY: partial(_money, money_scale)}

    def converter(self, oid: int) -> Converter:
        if oid not in self._derived:
            return self._simple.get(oid, bytes.decode)
        base, delimiter = self._derived[oid]
        if delimiter is None:
            return self.converter(base)
        tokens = rb'[{}]|"(?:[^"\\]++|\\.)*+"|[^{}%b]+' % re.escape(delimiter.encode())
        return partial(_array, re.compile(tokens, re.DOTALL), self.converter(base))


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
