"""Notices from a sample of keys that the producers of a topic use different partitioners. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from zlib import crc32

from streamkeep_common.partitioning import positive_murmur2

_SAMPLES_PER_BATCH = 4
"""A batch has one producer, so a few of its keys tell which partitioner placed them all."""
_MAX_KEYS = 10_000
_MAX_KEY_BYTES = 256


class PartitionerWatch:
    """Watches one step's keys in all tasks of a process. Any one partitioner gives right results."""

    def __init__(self, partitions: int) -> None:
        self._partitions = partitions
        self._places: dict[bytes, int] = {}
        self._hashes: set[tuple[bool, bool]] = set()
        """Whether murmur2 and CRC32 explain a key's partition, for the keys so far."""

    def conflict(self, keys: Sequence[bytes], partition: int) -> str | None:
        """Sample a batch of a partition. Return the evidence, if equal keys go to different partitions."""
        if len(self._places) > _MAX_KEYS:
            self._places.clear()
        for key in keys[:: len(keys) // _SAMPLES_PER_BATCH + 1]:
            if (other := self._places.get(key)) is None and len(key) <= _MAX_KEY_BYTES:
                self._places[key] = partition
                murmur, crc = positive_murmur2(key) % self._partitions, crc32(key) % self._partitions
                self._hashes.add((murmur == partition, crc == partition))
            elif other not in (None, partition):
                return f"the same key is in partitions {other} and {partition}"
        # A key that neither explains points to a third partitioner, which agrees with both by chance.
        if self._hashes - {(True, True)} == {(True, False), (False, True)}:
            return "some keys seem to be placed by murmur2, and others by librdkafka's CRC32"
        return None
