"""JSON values as the file connectors handle them: numbers keep all their digits. Pure."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import msgspec

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MILLISECOND = timedelta(milliseconds=1)

_LIKELY_SECONDS = range(10**8, 10**10)
"""As seconds these are the years 1973 to 2286, and as milliseconds the first months of 1970."""

_DECODER = msgspec.json.Decoder(float_hook=Decimal)
encode = msgspec.json.Encoder(decimal_format="number").encode


def decode(data: bytes) -> Any:
    """Parse JSON, with fractions as Decimal. ValueError says why it is not JSON."""
    try:
        return _DECODER.decode(data)
    except (msgspec.DecodeError, RecursionError, ArithmeticError) as error:
        raise ValueError(str(error)) from None


def decode_object(data: bytes) -> dict[str, Any]:
    """Like `decode`, for a value that must be an object."""
    value = decode(data)
    if not isinstance(value, dict):
        raise ValueError(f"{excerpt(value)} is not a JSON object")
    return value


def as_text(value: object) -> str:
    """A string as it is, and any other value as JSON."""
    return value if isinstance(value, str) else encode(value).decode()


def time_of_ms(timestamp_ms: int | None) -> datetime:
    """Milliseconds since 1970 as a time in UTC."""
    try:
        return EPOCH + (timestamp_ms or 0) * MILLISECOND
    except OverflowError:
        raise ValueError("the timestamp is outside the years 1 to 9999") from None


def as_time(value: object) -> datetime:
    """A field of ISO 8601 text (UTC unless it has an offset) or milliseconds since 1970, in UTC."""
    if type(value) is int and value in _LIKELY_SECONDS:
        raise ValueError(f"{excerpt(value)} looks like seconds since 1970; give milliseconds or ISO 8601")
    try:
        if type(value) is int:
            return time_of_ms(value)
        time = datetime.fromisoformat(as_text(value))
        return time.astimezone(UTC) if time.tzinfo else time.replace(tzinfo=UTC)
    except (ValueError, OverflowError):
        raise ValueError(f"{excerpt(value)} is not an ISO 8601 time or milliseconds since 1970") from None


def key_of(row: dict[str, Any], fields: tuple[str, ...]) -> bytes | None:
    """A record key: the plain value of one field, or a JSON object of several. Its names are sorted, as
    `streamkeep.streams` and the PostgreSQL source write keys, so that joined topics are partitioned alike."""
    for field in fields:
        if field not in row:
            raise ValueError(f"the key field {field!r} is not among {excerpt(', '.join(row))}")
    if len(fields) > 1:
        return encode({field: row[field] for field in sorted(fields)})
    return as_text(row[fields[0]]).encode() if fields and row[fields[0]] is not None else None


def excerpt(value: object) -> str:
    """A value for an error message: short, quoted and free of control characters."""
    text = as_text(value)
    return repr(text if len(text) <= 80 else text[:80] + "...")
