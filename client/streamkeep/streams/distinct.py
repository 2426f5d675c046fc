"""Sets of distinct values, for `count_distinct`. This module performs no I/O.

A set is the sorted hashes of its values in one byte string, which is stored and copied without work for each
value. The chance that any two of 100,000 values share a hash is below 1 in 10^19.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from enum import Enum
from hashlib import blake2b
from typing import Any

from streamkeep.datatypes.intervals import as_length
from streamkeep.streams.json_types import encode_json, without_numpy
from streamkeep.streams.shapes import field_names, is_record

MAX_DISTINCT = 300_000
"""The most values that the sets of one key can have together, so that they fit into a changelog record."""
EXACT = Context(prec=MAX_PREC, Emin=MIN_EMIN, Emax=MAX_EMAX)
"""Adds and normalizes decimals without rounding."""

_HASH_BYTES = 12
_TOO_MANY = b""
"""What releases before 0.9.0 stored in place of a set that had passed its limit."""


def value_hash(value: Any) -> bytes:
    """Return a hash that equal values share in every process. As in keys, 1 equals 1.0, but not True."""
    data = b"s" + value.encode(errors="surrogatepass") if type(value) is str else _canonical(value)
    return blake2b(data, digest_size=_HASH_BYTES).digest()


def set_of(values: Iterable[Any], limit: int) -> bytes:
    return _limited(b"".join(sorted(set(map(value_hash, values)))), limit)


def union(one: bytes, other: bytes, limit: int) -> bytes:
    small, large = sorted((one, other), key=len)
    if small == _TOO_MANY:
        return _TOO_MANY
    offsets, copied = range(0, len(large), _HASH_BYTES), 0
    pieces: list[bytes] = []
    for start in range(0, len(small), _HASH_BYTES):
        member = small[start : start + _HASH_BYTES]
        offset = _HASH_BYTES * bisect_left(offsets, member, key=lambda at: large[at : at + _HASH_BYTES])
        if not large.startswith(member, offset):
            pieces += (large[copied:offset], member)
            copied = offset
    return _limited(b"".join([*pieces, large[copied:]]), limit) if pieces else large


def _limited(members: bytes, limit: int) -> bytes:
    if len(members) > limit * _HASH_BYTES:
        raise ValueError(
            f"count_distinct() would pass its limit of {limit} values; increase limit=, or count by shorter "
            "windows or more keys"
        )
    return members


def size_of(members: bytes | None) -> int | None:
    """Return the number of values, or None if they are lost."""
    return None if members == _TOO_MANY else len(members or b"") // _HASH_BYTES


def _canonical(value: Any) -> bytes:
    value = as_length(without_numpy(value.value if isinstance(value, Enum) else value))
    if isinstance(value, str):
        return b"s" + value.encode(errors="surrogatepass")
    if isinstance(value, int | float | Decimal) and not isinstance(value, bool):
        return b"n" + EXACT.to_sci_string(EXACT.normalize(Decimal(value or 0))).encode()
    if isinstance(value, list | tuple):
        return b"l" + b"".join(map(value_hash, value))
    if is_record(type(value)):
        value = {name: getattr(value, name) for name in field_names(type(value))}
    if isinstance(value, Mapping):
        return b"m" + b"".join(sorted(map(value_hash, value.items())))
    if isinstance(value, set | frozenset):
        return b"u" + b"".join(sorted(map(value_hash, value)))
    if isinstance(value, datetime) and value.tzinfo is not None:
        value = value.astimezone(UTC)
    return b"j" + encode_json(value)
