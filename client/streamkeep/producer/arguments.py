"""Validates the arguments of a send before anything is buffered, so that the caller gets the error."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence, Sized
from typing import Any

from streamkeep._program.user_values import warn_of_seconds, whole_number
from streamkeep.producer.batch import ENTRY_OVERHEAD_BYTES, Headers
from streamkeep_common.errors import BatchTooLargeError
from streamkeep_common.limits import (
    MAX_BATCH_BYTES,
    MAX_HEADERS_PER_RECORD,
    MAX_RECORDS_BYTES,
    MAX_TIMESTAMP_MS,
)
from streamkeep_common.records import FRAME_HEADER_BYTES, Codec

HeadersArgument = Mapping[str, bytes | str | None] | Sequence[tuple[str, bytes | str | None]]
"""The headers of one record: a mapping, or pairs if a name repeats. A str value is sent as UTF-8, and None is
a null value."""

_BYTES_OR_NONE = {bytes, type(None)}


def max_record_bytes(codec: Codec, buffer_bytes: int) -> int:
    """Return the size of the largest record that can be sent, alone in its batch."""
    largest = MAX_BATCH_BYTES - FRAME_HEADER_BYTES if codec is Codec.NONE else MAX_RECORDS_BYTES
    return min(largest, buffer_bytes)


def check_size(size: int, largest: int) -> None:
    """Raise BatchTooLargeError if a record is too large for any batch."""
    if size > largest:
        raise BatchTooLargeError(f"a record of {size} bytes cannot be sent; the limit is {largest} bytes")


def checked_bytes(name: str, item: object) -> bytes | None:
    """Return a key or value as plain bytes or None. Raises TypeError for any other type."""
    if item.__class__ in _BYTES_OR_NONE:
        return item  # type: ignore[return-value]
    if isinstance(item, bytes):
        return bytes(item)
    raise TypeError(
        f"a {name} must be bytes or None, not {type(item).__name__}; encode it first, or give the producer "
        f"a {name}_serializer, such as JSON or STR from streamkeep.serializers"
    )


def checked_column(name: str, column: Sequence[bytes | None]) -> Sequence[bytes | None]:
    """Return a list of keys or values as plain bytes or None. Raises TypeError if an item has any other
    type.
    """
    if set(map(type, column)) <= _BYTES_OR_NONE:
        return column
    return [checked_bytes(name, item) for item in column]


def as_column(name: str, given: Any) -> Any:
    """Convert one column argument of `send_many`, such as `values`, to a list or tuple. A non-iterable
    argument is returned unchanged.

    Raises TypeError for a string, a mapping or a table, because iterating over one yields characters, keys or
    column names instead of records.
    """
    is_table = hasattr(type(given), "columns")
    if isinstance(given, list | tuple) or not (is_table or isinstance(given, Iterable)):
        return given
    if isinstance(given, str | bytes | bytearray | memoryview | Mapping):
        advice = "put it in a list to use it for one record"
    else:
        items = None if is_table else list(given)
        if items is not None and (not isinstance(given, Sized) or len(items) == len(given)):
            return items
        advice = (
            "pass one column, or the rows: to_dict('records') in pandas, to_dicts() in Polars, "
            "to_pylist() in Arrow"
        )
    raise TypeError(
        f"{name} must be a sequence with one item per record, not a {type(given).__name__}; {advice}"
    )


def check_lengths(
    count: int,
    keys: Sequence[object] | None,
    headers: Sequence[object] | None,
    timestamps_ms: Sequence[int] | int | None,
) -> None:
    """Raise ValueError unless each column has one item for each of the `count` values."""
    for name, column in (("keys", keys), ("headers", headers), ("timestamps", timestamps_ms)):
        if isinstance(column, Iterable) and len(column) != count:  # A single timestamp applies to all.
            raise ValueError(
                f"got {len(column)} {name} for {count} values; the two lists must have the same length"
            )


def checked_timestamp(timestamp_ms: int) -> int:
    """Return the timestamp as an int. Raises ValueError if invalid, and warns if it seems to be in
    seconds."""
    time_ms = whole_number(timestamp_ms)
    if time_ms is None or not 0 <= time_ms <= MAX_TIMESTAMP_MS:
        raise ValueError(
            f"a timestamp must be a whole number of ms from 0 to {MAX_TIMESTAMP_MS}, not {timestamp_ms!r}"
        )
    warn_of_seconds("a timestamp_ms", time_ms, "and such a record may expire at once")
    return time_ms


def checked_timestamps(timestamps_ms: Sequence[int] | int) -> Sequence[int] | int:
    """Validate the `timestamps_ms` argument of `send_many`, which is one timestamp for each record or a
    single one for all. See `checked_timestamp`.
    """
    if isinstance(timestamps_ms, Iterable):
        return [checked_timestamp(each) for each in timestamps_ms]
    return checked_timestamp(timestamps_ms)


def header_pairs(headers: HeadersArgument) -> Headers:
    """Return the headers as pairs. Raises TypeError or ValueError if they are invalid."""
    pairs = list(headers.items()) if isinstance(headers, Mapping) else list(headers)
    if len(pairs) > MAX_HEADERS_PER_RECORD:
        raise ValueError(f"a record can have at most {MAX_HEADERS_PER_RECORD} headers, not {len(pairs)}")
    return [_checked_header(pair) for pair in pairs]


def encoded_header(pair: Any) -> Any:
    """Return the header pair with a str value encoded as UTF-8. Any other input is returned unchanged, for
    `header_pairs` to validate.
    """
    if isinstance(pair, tuple | list) and len(pair) == 2 and isinstance(pair[1], str):
        return pair[0], pair[1].encode()
    return pair


def _checked_header(pair: Any) -> tuple[str, bytes | None]:
    if isinstance(pair, str):
        raise TypeError("headers must be a mapping or a sequence of (name, value) pairs")
    name, value = pair
    if not isinstance(name, str):
        raise TypeError(f"a header name must be str, not {type(name).__name__}")
    if isinstance(value, str):
        value = value.encode()
    elif not isinstance(value, bytes | None):
        raise TypeError(
            f"the value of header {name!r} must be bytes, str or None, not {type(value).__name__}"
        )
    if not name.isascii():
        name.encode()  # UnicodeEncodeError is a ValueError: half of a surrogate pair cannot be sent
    # `str()` of an enum member would return its name instead of its value.
    return str.__str__(name), None if value is None else bytes(value)


def record_size(value: bytes | None, key: bytes | None, headers: Headers | None) -> int:
    """Return the number of bytes that a record takes in a batch."""
    size = ENTRY_OVERHEAD_BYTES + (len(value) if value is not None else 0)
    if key is not None:
        size += ENTRY_OVERHEAD_BYTES + len(key)
    return size + headers_size(headers) if headers else size


def headers_size(headers: Headers) -> int:
    """Return an upper bound on the size of a record's headers in bytes. Names are not encoded for this, so
    each character counts as four bytes, the most that UTF-8 needs.
    """
    return sum(2 * ENTRY_OVERHEAD_BYTES + 4 * len(name) + len(value or b"") for name, value in headers)
