"""Chooses the partition of a key, in the way of the topics with which it must meet. No I/O.

An application hashes a key's canonical form. The PostgreSQL source and `to_rows` hash the key of a row, which
has a date or UUID without its quotes, and the fields of a class in alphabetical order.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

import msgspec

from streamkeep.datatypes.row_keys import key_values, plain_value, row_key
from streamkeep.streams.json_types import JSON_ERRORS
from streamkeep.streams.null_keys import TEXT_NULL
from streamkeep_common.partitioning import KeyHashes

_decode_parts = msgspec.json.Decoder(dict[str, msgspec.Raw] | list[msgspec.Raw]).decode


class RowKeys(msgspec.Struct, frozen=True):
    """The form of a topic's keys, if they are those of rows. It is stored, because it places state."""

    columns: tuple[str, ...] = ()
    """The key's columns. Empty if the records do not name them, as those of the PostgreSQL source do not."""

    def hashed(self, key: bytes) -> bytes:
        """Return the `hashed_bytes` of the row with this canonical key, or `key` if no row can have it."""
        with suppress(*JSON_ERRORS):
            parts = _decode_parts(key) if key.startswith(b"{") else None
            if isinstance(parts, dict) and (not self.columns or parts.keys() == set(self.columns)):
                columns = {name: bytes(value) for name, value in parts.items()}
            else:
                columns = dict(zip(self.columns or ("",), _parts(key), strict=True))
            return hashed_bytes(row_key(columns), tuple(columns))
        return key


def hashed_bytes(key: bytes, columns: Sequence[str]) -> bytes:
    """Return the bytes that choose the partition of a row with this record key.

    They are the key, unless a single column is written as an object. That row is placed by the column's plain
    value, so that it meets the same text from any other producer.
    """
    if len(columns) != 1 or (values := key_values(key, columns)) is None:
        return key
    return TEXT_NULL if values[0] == b"null" else plain_value(values[0])


class _RowHashes(KeyHashes):
    def __init__(self, form: RowKeys) -> None:
        super().__init__()
        hash_of = self._hash
        self._hash = lambda key: hash_of(form.hashed(key))


_CANONICAL = KeyHashes()
ROW_HASHES = _RowHashes(RowKeys())


class Placements:
    """The hashes that place keys in each internal topic. `forms` has None, or nothing, for canonical keys."""

    def __init__(self, forms: Mapping[str, RowKeys | None]) -> None:
        hashes = {form: _RowHashes(form) for form in forms.values() if form is not None}
        self._hashes = {topic: hashes[form] for topic, form in forms.items() if form is not None}

    def hashes(self, topic: str) -> KeyHashes:
        return self._hashes.get(topic, _CANONICAL)


def _parts(document: bytes) -> Iterator[bytes]:
    if not document.startswith((b"[", b"{")):
        yield document
        return
    parts = _decode_parts(document)
    for each in parts.values() if isinstance(parts, dict) else parts:
        yield from _parts(bytes(each))
