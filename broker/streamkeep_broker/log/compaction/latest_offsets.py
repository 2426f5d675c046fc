"""Compaction's offset map, which holds the latest offset of each record key within a memory limit.

This module performs no I/O.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from struct import Struct

SHORT_KEY_BYTES = 32
"""The longest key that is kept in memory as it is.

A longer key is replaced by a digest, which is one byte longer than this limit and so never equals a short
key.
"""

ENTRY_BYTES = 200
"""The approximate memory for a typical key and its offset in a dict, including growth of the table."""

PACKED_ENTRY_BYTES = 32
"""The memory for a key in the packed table: its entry, and its share of the allocator's overhead."""

_DIGEST_BYTES = 20
"""How much of a key's BLAKE2b digest an entry holds.

Two keys count as one only if these 160 bits and their buckets agree. Among a billion keys, the chance of any
such pair is below 2**-100. Unlike for MD5, no way is known to construct one.
"""
_ENTRY = Struct(f"<{_DIGEST_BYTES}sq")
_BUCKET_KEYS = 64


class LatestOffsets:
    """The latest offset of each key. Records must be added in offset order.

    A dict is several times as fast as the packed table, so it is used until it takes a quarter of the memory.
    """

    def __init__(self, *, max_bytes: int) -> None:
        self._max_keys = max_bytes // PACKED_ENTRY_BYTES
        self._max_unpacked_keys = max_bytes // 4 // ENTRY_BYTES
        self._offsets: dict[bytes, int] | _PackedOffsets = {}

    def __len__(self) -> int:
        return len(self._offsets)

    def has_room(self, records: int) -> bool:
        """Return whether this many more records fit in the memory limit. The first batch always fits."""
        return not self._offsets or len(self._offsets) + records <= self._max_keys

    def add_batch(self, keys: Sequence[bytes | None], offsets: Sequence[int]) -> None:
        """Add the records of one batch, ignoring those without a key."""
        if isinstance(self._offsets, dict) and len(self._offsets) + len(keys) > self._max_unpacked_keys:
            packed = _PackedOffsets(max(self._max_keys, len(keys)))
            packed.update(self._offsets.items())
            self._offsets = packed
        self._offsets.update(
            (map_key(key), offset) for key, offset in zip(keys, offsets, strict=True) if key is not None
        )

    def survivors(self, keys: Sequence[bytes | None], offsets: Sequence[int]) -> list[int]:
        """Return the indexes of a batch's records that have a key and that no later record supersedes."""
        latest = self._offsets.get
        return [
            index
            for index, (key, offset) in enumerate(zip(keys, offsets, strict=True))
            if key is not None and latest(map_key(key), -1) <= offset
        ]


class _PackedOffsets:
    """A hash table from the results of `map_key` to offsets. Each bucket is one string of entries."""

    def __init__(self, max_keys: int) -> None:
        self._buckets = [b""] * (max_keys // _BUCKET_KEYS + 1)
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def update(self, items: Iterable[tuple[bytes, int]]) -> None:
        buckets = self._buckets
        for key, offset in items:
            number, position, digest = self._find(key)
            bucket, entry = buckets[number], _ENTRY.pack(digest, offset)
            if position < 0:
                buckets[number] = bucket + entry
                self._count += 1
            else:
                buckets[number] = b"".join((bucket[:position], entry, bucket[position + _ENTRY.size :]))

    def get(self, key: bytes, default: int) -> int:
        number, position, _ = self._find(key)
        return default if position < 0 else _ENTRY.unpack_from(self._buckets[number], position)[1]

    def _find(self, key: bytes) -> tuple[int, int, bytes]:
        """Return the number of the key's bucket, the position of its entry there or -1, and its digest."""
        digest = (key if len(key) > SHORT_KEY_BYTES else hashlib.blake2b(key).digest())[:_DIGEST_BYTES]
        number = hash(key) % len(self._buckets)  # Python salts this, so producers cannot crowd one bucket.
        bucket = self._buckets[number]
        position = bucket.find(digest)
        while position > 0 and position % _ENTRY.size:
            position = bucket.find(digest, position + 1)
        return number, position, digest


def map_key(key: bytes) -> bytes:
    """Return the key's in-memory form: the key itself, or a digest if it is long."""
    if len(key) <= SHORT_KEY_BYTES:
        return key
    return hashlib.blake2b(key, digest_size=SHORT_KEY_BYTES + 1).digest()
