"""Maps keys to partitions in the same way as Kafka's clients.

Two hashes are available: MurmurHash2 (by Austin Appleby) matches the Java client, and CRC32 matches
librdkafka. Installing `streamkeep[fast]` provides a faster, native MurmurHash2.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import partial
from typing import Literal
from zlib import crc32

_SEED = 0x9747B28C
_MULTIPLIER = 0x5BD1E995
_WORD = 0xFFFFFFFF
_POSITIVE = 0x7FFFFFFF

MAX_CACHED_KEYS = 100_000
MAX_CACHED_KEY_BYTES = 64
"""The longest key whose hash is cached. Hashing a longer key again costs little compared with sending it."""


def murmur2_fallback(data: bytes) -> int:
    """Compute Kafka's MurmurHash2 as an unsigned integer in Python, for when the native one is missing."""
    whole = len(data) & ~3
    digest = _SEED ^ len(data)
    for (word,) in struct.iter_unpack("<I", data[:whole]):
        mixed = word * _MULTIPLIER & _WORD
        mixed = (mixed ^ mixed >> 24) * _MULTIPLIER & _WORD
        digest = (digest * _MULTIPLIER & _WORD) ^ mixed
    if len(data) > whole:
        digest = (digest ^ int.from_bytes(data[whole:], "little")) * _MULTIPLIER & _WORD
    digest = (digest ^ digest >> 13) * _MULTIPLIER & _WORD
    return digest ^ digest >> 15


def _choose() -> Callable[[bytes], int]:
    try:
        from murmurhash2 import murmurhash2
    except ImportError:
        return murmur2_fallback
    return partial(murmurhash2, seed=_SEED)


murmur2 = _choose()
"""Returns the MurmurHash2 of a key as an unsigned integer: murmur2(data: bytes) -> int."""


Partitioner = Literal["murmur2", "crc32"]
"""The hash that maps a key to a partition.

"murmur2" matches Kafka's Java client, aiokafka and kafka-python. "crc32" matches librdkafka, confluent-kafka
and kcat.
"""


def positive_murmur2(key: bytes) -> int:
    """Return a key's MurmurHash2 without the sign bit. Kafka takes this value modulo the partition count."""
    return murmur2(key) & _POSITIVE


_HASHES: dict[Partitioner, Callable[[bytes], int]] = {"murmur2": positive_murmur2, "crc32": crc32}


class KeyHashes(dict[bytes, int]):
    """A bounded cache of the hashes that assign record keys to partitions.

    A key's partition is `hashes[key] % partitions`, where `partitions` counts all of the topic's partitions,
    available or not. A cache hit takes a quarter of the time of hashing. A full cache is cleared, which is
    cheaper than tracking recent use.

    Null keys are not hashed. With CRC32, empty keys are not hashed either, as in librdkafka
    (`randomizes_empty_keys`).
    """

    def __init__(self, partitioner: Partitioner = "murmur2") -> None:
        self.randomizes_empty_keys = partitioner == "crc32"
        self._hash = _HASHES[partitioner]

    def __missing__(self, key: bytes) -> int:
        positive = self._hash(key)
        if len(key) <= MAX_CACHED_KEY_BYTES:
            if len(self) >= MAX_CACHED_KEYS:
                self.clear()
            self[key] = positive
        return positive
