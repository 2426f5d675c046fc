"""The record key of a flat row, and the header that names its columns. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

import msgspec

KEY_HEADER = "streamkeep.key"
"""The record header with a JSON list of the names of the columns that identify a row."""
TABLE_KEY_HEADER = "streamkeep.table-key"
"""The header with the key under which Streams stores a table's row, if that is not the record's key. A reset
needs it to tell which rows the table no longer has."""
REPLACEABLE_HEADER = ("streamkeep.replaceable", b"true")
"""The header of a window's row that a later record with its key may replace."""
JSON_KEY_HEADER = ("streamkeep.key-format", b"json")
"""The header which says that the quotes around a record's key are JSON's, and not part of the key."""
NULL_KEY_HEADER = ("streamkeep.key-format", b"null")
"""The header which says that a record's key stands for NULL, and not for the text "null"."""

NULL_KEYS = (b"null", b"\0null")
"""How Streams writes None among JSON keys, and among text. Any other key has only inherited the header."""
_MAX_HEADER_BYTES = 16 * 1_024
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class RowIdentity(NamedTuple):
    """The key columns of a row, and the key under which its table stores it."""

    columns: tuple[str, ...]
    table_key: bytes


def row_identity(key: bytes, headers: Sequence[tuple[str, bytes | None]]) -> RowIdentity | None:
    """Return what a record's key and headers say about its row, or None if it is not marked as a row."""
    columns = key_columns(headers)
    return RowIdentity(columns, dict(headers).get(TABLE_KEY_HEADER) or key) if columns else None


def is_null_key(key: bytes | None, headers: Iterable[tuple[str, bytes | None]]) -> bool:
    return key in NULL_KEYS and NULL_KEY_HEADER in headers


def key_header(columns: Sequence[str]) -> tuple[str, bytes]:
    return KEY_HEADER, msgspec.json.encode(columns)


def key_columns(headers: Iterable[tuple[str, bytes | None]]) -> tuple[str, ...]:
    """Return the key columns that a record's headers name, or nothing if it is not marked as a row."""
    for name, value in headers:
        if name == KEY_HEADER and value and len(value) <= _MAX_HEADER_BYTES:
            return _names(value)
    return ()


def row_key(columns: Mapping[str, bytes]) -> bytes:
    """Return the record key of a row, given the JSON of each key column.

    As in the `postgres` source, it is the plain value of one column, or a JSON object with sorted names. A
    single column is an object too if it is NULL, or if its plain value could be taken for JSON.
    """
    if len(columns) == 1:
        (value,) = columns.values()
        if value != b"null" and not (plain := plain_value(value)).startswith((b"{", b'"')):
            return plain
    return msgspec.json.encode({name: msgspec.Raw(columns[name]) for name in sorted(columns)})


def plain_value(value: bytes) -> bytes:
    """Return the contents of a JSON string, or the JSON of any other value."""
    return msgspec.json.decode(value, type=str).encode() if value.startswith(b'"') else value


def key_values(key: bytes, columns: Sequence[str]) -> list[bytes] | None:
    """Return the JSON of each column, if the key is an object with exactly these. Otherwise return None."""
    if key.startswith(b"{"):
        with suppress(ValueError, RecursionError, msgspec.DecodeError):
            if (members := _decode_members(key)).keys() == set(columns):
                return [bytes(members[name]) for name in columns]
    return None


@lru_cache(maxsize=64)
def _names(value: bytes) -> tuple[str, ...]:
    # Anyone may write the header. If it cannot be read, the record is treated like any other.
    with suppress(ValueError, msgspec.DecodeError):
        return msgspec.json.decode(value, type=tuple[str, ...])
    return ()
