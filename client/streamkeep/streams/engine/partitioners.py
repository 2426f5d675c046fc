"""Finds out from the keys of a step whether their producers send equal keys to one partition. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from streamkeep_common.partitioning import KeyHashes

_MAX_KEYS = 100_000
_CONCLUSIVE_KEYS = 64
"""A custom partitioner may put fewer keys by chance where one of the known ones would."""
ONE_PARTITIONER = "one-partitioner:"
"""Before a topic's name, the token by which a user vouches that its producers all place keys alike."""


class PartitionerWatch:
    """Watches one step's keys in all tasks of a process. `known` are the partitioners that it may meet."""

    def __init__(self, partitions: int, known: Sequence[KeyHashes]) -> None:
        self._partitions = partitions
        self._known = self._fitting = known
        self._places: dict[int, int] = {}
        """The partition of each recent key, by its `hash`, which bounds the memory of a long key."""
        self._matches: set[tuple[bool, ...]] = set()
        """Which of the known partitioners explain a key's partition, for a sample of the keys so far."""
        self._sampled = 0

    def stray(self, keys: Collection[bytes], partition: int) -> tuple[bytes, int] | None:
        """Return a key and its expected partition, unless one known partitioner has placed all keys."""
        count = self._partitions
        fitting = [it for it in self._fitting if all(it[key] % count == partition for key in keys)]
        if fitting:
            self._fitting = fitting
            return None
        places = ((key, self._fitting[0][key] % count) for key in keys)
        return next(each for each in places if each[1] != partition)

    def conflict(self, keys: Collection[bytes], partition: int) -> str | None:
        """Return the evidence if equal keys go to different partitions. Any one partitioner may be used."""
        if len(self._places) > _MAX_KEYS:
            self._places.clear()
        new = []
        for key in keys:
            if (other := self._places.get(hash(key))) is None:
                self._places[hash(key)] = partition
                new.append(key)
            elif other != partition:
                return f"key {key!r} is in partitions {other} and {partition}"
        # The key's other partition may be in another process, but two partitioners show in each partition.
        for key in new[:_CONCLUSIVE_KEYS]:
            self._matches.add(tuple(each[key] % self._partitions == partition for each in self._known))
            self._sampled += 1
        is_explained = self._sampled >= _CONCLUSIVE_KEYS and all(map(any, self._matches))
        if is_explained and not any(map(all, zip(*self._matches, strict=True))):
            return "some keys are placed by murmur2, and others by librdkafka's CRC32"
        return None
