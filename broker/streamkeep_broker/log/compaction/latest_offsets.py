"""Compaction's offset map, which holds the latest offset of each record key within a memory limit.

This module performs no I/O.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

SHORT_KEY_BYTES = 32
"""The longest key that is kept in memory as it is.

A longer key is replaced by a digest, which is one byte longer than this limit and so never equals a short
key.
"""

ENTRY_BYTES = 200
"""The approximate memory for a typical key and its offset, including growth of the table."""


class LatestOffsets:
    """The latest offset of each key. Records must be added in offset order."""

    def __init__(self, *, max_bytes: int) -> None:
        self._max_keys = max_bytes // ENTRY_BYTES
        self._offsets: dict[bytes | None, int] = {}

    def __len__(self) -> int:
        return len(self._offsets)

    def has_room(self, records: int) -> bool:
        """Return whether this many more records fit in the memory limit. The first batch always fits."""
        return not self._offsets or len(self._offsets) + records <= self._max_keys

    def add_batch(self, keys: Sequence[bytes | None], offsets: Sequence[int]) -> None:
        """Add the records of one batch, ignoring those without a key."""
        self._offsets.update(zip(map(map_key, keys), offsets, strict=True))
        self._offsets.pop(None, None)

    def survivors(self, keys: Sequence[bytes | None], offsets: Sequence[int]) -> list[int]:
        """Return the indexes of a batch's records that have a key and that no later record supersedes."""
        latest = self._offsets.get
        return [
            index
            for index, (key, offset) in enumerate(zip(keys, offsets, strict=True))
            if key is not None and latest(map_key(key), -1) <= offset
        ]


def map_key(key: bytes | None) -> bytes | None:
    """Return the key's in-memory form: the key itself, or a digest if it is long."""
    if key is None or len(key) <= SHORT_KEY_BYTES:
        return key
    return hashlib.blake2b(key, digest_size=SHORT_KEY_BYTES + 1).digest()
