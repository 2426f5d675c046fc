"""Finds out from the keys of a step whether their producers send equal keys to one partition. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from streamkeep_common.partitioning import KeyHashes

_MAX_KEYS = 100_000
ONE_PARTITIONER = "one-partitioner:"
"""Before a topic's name, the token by which a user vouches that its producers all place keys alike."""


class PartitionerWatch:
    """Watches one step's keys in all tasks of a process. `known` are the partitioners that it may meet."""

    def __init__(self, partitions: int, known: Sequence[KeyHashes]) -> None:
        self._partitions = partitions
        self._fitting = known
        self._places: dict[int, int] = {}
        """The partition of each recent key, by its `hash`, which bounds the memory of a long key."""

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
        for key in keys:
            if (other := self._places.setdefault(hash(key), partition)) != partition:
                return f"key {key!r} is in partitions {other} and {partition}"
        return None
