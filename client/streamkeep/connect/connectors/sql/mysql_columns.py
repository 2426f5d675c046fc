"""Decides how values are read for the column types of MySQL and MariaDB. No I/O."""

from __future__ import annotations

import datetime
import logging
import math
from decimal import Decimal
from functools import cache, partial
from typing import NamedTuple

import msgspec

from streamkeep.connect.connectors.sql.dialect import binary_of, decimal_of, float_of
from streamkeep.connect.connectors.sql.rounding import (
    Rounds,
    exceeds_date,
    exceeds_double,
    exceeds_float,
    exceeds_scale,
    time_rounding,
)
from streamkeep.connect.connectors.sql.rows import Column, Converter, text_of
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.datatypes.times import format_of, read_instant

log = logging.getLogger(__name__)

_BINARY_TYPES = ("binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob")
_TIME_TYPES = ("time", "datetime", "timestamp")
_BOOLEANS = {"true": 1, "false": 0}
_MAX_EXPONENT = 400
"""The driver writes a decimal without an exponent, so this bounds the length of its text."""


class Declaration(NamedTuple):
    """A row of `information_schema.columns`."""

    name: str
    type: str
    length: int
    scale: int
    second_digits: int
    collation: str | None
    extra: str

    @property
    def is_auto_increment(self) -> bool:
        return "auto_increment" in self.extra

    @property
    def merged_keys(self) -> str | None:
        """How two texts can differ and still be equal in this column, if they can."""
        if self.collation is None or not self.type.endswith(("char", "text")):
            return None
        if self.collation.endswith("_ci"):
            return "letter case or accents"
        if self.type == "char" or not ("_nopad_" in self.collation or "_0900_" in self.collation):
            return "trailing spaces"
        return None if self.collation.endswith("_bin") else "accents or invisible characters"

    @property
    def rounding_type(self) -> str | None:
        """The type for CONVERT that rounds a value as this column does, if it rounds."""
        if self.type in _TIME_TYPES:
            return f"{'time' if self.type == 'time' else 'datetime'}({self.second_digits})"
        return {"decimal": f"decimal(65, {self.scale})", "float": "float"}.get(self.type)


def typed(
    column: Column, declared: Declaration, settings: Settings, *, is_key: bool, zone: datetime.tzinfo
) -> Column:
    """Correct the portable description of a column. TIMESTAMP values are written as times in `zone`."""
    if declared.type in _BINARY_TYPES:
        return _binary_column(column, declared, settings, is_key=is_key)
    converters: dict[str, Converter] = {
        "tinyint": _integer_or_boolean,
        "bit": _integer_or_boolean,
        "bigint": _integer,
        "float": _finite_float,
        "double": _finite_float,
        "decimal": _decimal,
        "timestamp": partial(_time_in, zone, format_of(settings.time_format, declared.name)),
    }
    return column._replace(
        convert=converters.get(declared.type, column.convert),
        is_required=column.is_required and not declared.is_auto_increment,
        rounds=_rounding(declared, format_of(settings.time_format, declared.name)),
    )


def _binary_column(column: Column, declared: Declaration, settings: Settings, *, is_key: bool) -> Column:
    # Existing tables hold the text of such keys. Decoding it would give each of their rows a second key.
    default = "text" if is_key and declared.type != "blob" else "base64"
    formats = {name.lower(): each for name, each in settings.binary_format.items()}
    is_text = formats.get(declared.name.lower(), default) == "text"
    if not (is_text or declared.type == "blob" or declared.name.lower() in formats):
        _warn_of_decoding(declared.name)
    return column._replace(
        convert=partial(_text_bytes if is_text else _decoded_bytes, declared),
        holds=None if is_text else "binary",
    )


@cache
def _warn_of_decoding(name: str) -> None:
    """Text such as a hexadecimal digest is also valid base64, so no record would show the mistake."""
    log.warning(
        "the sink decodes base64 for column %r, where Streamkeep 0.6.0 and earlier stored the text. Set "
        'binary_format = { %s = "text" } if the column holds text, or "base64" to end this warning',
        name,
        name,
    )


def _text_bytes(declared: Declaration, value: bytes) -> bytes:
    if len(data := text_of(value).encode()) > declared.length:
        raise ValueError(
            f"the text is longer than {declared.length} bytes; if it is base64, "
            f'set binary_format = {{ {declared.name} = "base64" }}'
        )
    return _padded(declared, data)


def _decoded_bytes(declared: Declaration, value: bytes) -> bytes:
    try:
        return _padded(declared, binary_of(value))
    except ValueError as error:
        raise ValueError(
            f'the value is not base64; to store text, set binary_format = {{ {declared.name} = "text" }}'
        ) from error


def _padded(declared: Declaration, data: bytes) -> bytes:
    """BINARY pads the values that it stores, but not those that it is compared with."""
    return data.ljust(declared.length, b"\0") if declared.type == "binary" else data


def _integer(value: bytes) -> int:
    number = msgspec.convert(text_of(value), int, strict=False)
    if not -(2**63) <= number < 2**64:
        raise ValueError("the number does not fit 64 bits")
    return number


def _integer_or_boolean(value: bytes) -> int:
    """BOOLEAN is another name for TINYINT(1), which also holds other numbers."""
    text = text_of(value).lower()
    return _BOOLEANS[text] if text in _BOOLEANS else _integer(value)


def _finite_float(value: bytes) -> float:
    if math.isinf(number := float_of(value)):
        raise ValueError("the database cannot store infinity")
    return number


def _decimal(value: bytes) -> Decimal:
    number = decimal_of(value)
    if not number.is_finite() or abs(number.adjusted()) > _MAX_EXPONENT:
        raise ValueError("the number is outside the range of a decimal column")
    return number


def _time_in(zone: datetime.tzinfo, time_format: str | None, value: bytes) -> datetime.datetime:
    return read_instant(text_of(value), time_format).astimezone(zone).replace(tzinfo=None)


def _rounding(declared: Declaration, time_format: str | None) -> Rounds | None:
    if declared.type in _TIME_TYPES:
        return time_rounding(declared.second_digits, time_format)
    if declared.type == "date":
        return partial(exceeds_date, time_format)
    if declared.type == "decimal":
        return partial(exceeds_scale, declared.scale)
    return {"float": exceeds_float, "double": exceeds_double}.get(declared.type)
