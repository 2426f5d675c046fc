"""JSON helpers that preserve every digit of a number. No I/O."""

from __future__ import annotations

import math
import re
from codecs import BOM_UTF8
from collections.abc import Iterable
from decimal import Decimal
from typing import Any

import msgspec

from streamkeep.datatypes.ticks import Moment, Ticks, moment_text

_STRING_OR_NON_FINITE = re.compile(rb'"(?:[^"\\]++|\\.)*+"?|(NaN|-?Infinity)', re.DOTALL)
_FORMULA = re.compile(r"[\t\r\n]|[\s\0]*[-=+@\uff0d\uff1d\uff0b\uff20]")
_NEGATIVE_NUMBER = re.compile(r"-([0-9]+(\.[0-9]+)?|\.[0-9]+)([eE][-+]?[0-9]+)?")
_DECODER = msgspec.json.Decoder(float_hook=Decimal)
_OBJECT_DECODER = msgspec.json.Decoder(dict[str, Any], float_hook=Decimal)
_NOT_FINITE = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}


def _encodable(value: object) -> object:
    if not isinstance(value, Ticks):
        raise TypeError(f"Encoding objects of type {type(value).__name__} is unsupported")
    return int(value) if value.unit_ns == 1 else moment_text(Moment(value.kind, value * value.unit_ns))


encode = msgspec.json.Encoder(decimal_format="number", enc_hook=_encodable).encode


def encode_decoded(value: Any) -> bytes:
    """Encode a value with floats. NaN and infinities become strings, where `encode` writes null."""
    data = encode(value)
    return encode(with_quoted_floats(value)) if b"null" in data else data


def with_quoted_floats(value: Any) -> Any:
    """Return a value in which the floats that JSON has no numbers for are replaced by their names."""
    if isinstance(value, float):
        return value if math.isfinite(value) else _NOT_FINITE[str(float(value))]
    if isinstance(value, dict):
        return {name: with_quoted_floats(each) for name, each in value.items()}
    return list(map(with_quoted_floats, value)) if isinstance(value, list) else value


def decode(data: bytes) -> Any:
    """Parse JSON, decoding non-integer numbers as Decimal. Raises ValueError with the reason if it is
    invalid.
    """
    try:
        return _DECODER.decode(data)
    except (msgspec.DecodeError, RecursionError, ArithmeticError) as error:
        raise ValueError(str(error)) from None


def decode_leniently(data: bytes) -> Any:
    """Like `decode`, but accept a byte order mark, and bare NaN and infinities, which become strings."""
    try:
        return decode(data)
    except ValueError:
        return decode(quote_non_finite(data.removeprefix(BOM_UTF8)))


def compact(data: bytes) -> bytes:
    """Return JSON text on one line, with its numbers as they are written. Raises ValueError."""
    try:
        text = quote_non_finite(data.removeprefix(BOM_UTF8))
        text.decode()
        return msgspec.json.format(text, indent=-1)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(str(error)) from None


def decode_object(data: bytes) -> dict[str, Any]:
    """Parse a JSON object, decoding non-integer numbers as Decimal. Raises ValueError if `data` is anything
    else.
    """
    value = decode(data)
    if not isinstance(value, dict):
        raise ValueError(f"{excerpt(value)} is not a JSON object")
    return value


def decode_objects(documents: Iterable[bytes]) -> list[dict[str, Any]]:
    """Like `decode_object` for each document, but the ValueError does not say which has failed."""
    try:
        return list(map(_OBJECT_DECODER.decode, documents))
    except (msgspec.DecodeError, RecursionError, ArithmeticError) as error:
        raise ValueError(str(error)) from None


def as_text(value: object) -> str:
    """Return what is a string in JSON without its quotes, and any other value as JSON text."""
    if isinstance(value, str):
        return value
    text = (encode_decoded(value) if isinstance(value, float | dict | list) else encode(value)).decode()
    return text[1:-1] if text.startswith('"') and not isinstance(value, msgspec.Raw) else text


def without_formula(text: str) -> str:
    """Put an apostrophe before a CSV cell that a spreadsheet would run as a formula."""
    return "'" + text if _FORMULA.match(text) and not _NEGATIVE_NUMBER.fullmatch(text) else text


def quote_non_finite(data: bytes) -> bytes:
    """Put quotes around bare NaN and infinities, which Python's json module writes but JSON does not
    allow."""
    if b"NaN" not in data and b"Infinity" not in data:
        return data
    return _STRING_OR_NON_FINITE.sub(lambda found: b'"%b"' % found[1] if found[1] else found[0], data)


def key_of(row: dict[str, Any], fields: tuple[str, ...]) -> bytes | None:
    """Return a row's record key: the plain value of one field, or a JSON object of several fields. The key is
    None if `fields` is empty or its only field is null. Raises ValueError if the row lacks a field.

    The object's names are sorted, as in the keys that `streamkeep.streams` and the PostgreSQL source write,
    so that topics to be joined are co-partitioned.
    """
    for field in fields:
        if field not in row:
            raise ValueError(f"the key field {field!r} is not among {excerpt(', '.join(row))}")
    if len(fields) > 1:
        return encode({field: row[field] for field in sorted(fields)})
    return as_text(row[fields[0]]).encode() if fields and row[fields[0]] is not None else None


def excerpt(value: object) -> str:
    """Format a value for an error message: truncated, quoted and with control characters escaped."""
    text = as_text(value)
    return repr(text if len(text) <= 80 else text[:80] + "...")
