"""The latest value of each key of a whole topic, for views and tables with `everywhere=True`."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from streamkeep.streams.engine.state.store import MemoryBackend
from streamkeep_common.partitioning import positive_murmur2


class LatestRows:
    """Holds the latest value of each key of a topic. Any thread may read `rows`.

    Within a partition, a key's last record wins. A key can also be in several partitions, if partitions were
    added or producers serialize it differently. The record with the newest timestamp then wins. The function
    `canonical` converts all serializations of a key to the same bytes.
    """

    def __init__(self, canonical: Callable[[bytes], bytes] | None) -> None:
        self.rows = MemoryBackend()
        self._canonical = canonical
        self._origins: dict[bytes, tuple[int, int]] = {}
        """For each key, the partition and timestamp of the record that supplied its current value."""
        self._deleted: set[bytes] = set()

    def apply(
        self,
        partition: int,
        partition_count: int,
        records: Iterable[tuple[bytes | None, bytes | None, int]],
    ) -> None:
        """Apply one partition's records, given as (key, value, timestamp). Records without a key are
        ignored."""
        changes: dict[Any, bytes | None] = {}
        for raw_key, value, timestamp in records:
            if raw_key is None:
                continue
            key = raw_key if self._canonical is None else self._canonical(raw_key)
            other, other_timestamp = self._origins.get(key, (partition, timestamp))
            if other != partition:
                home = positive_murmur2(raw_key) % partition_count
                if (timestamp, partition == home, partition) < (other_timestamp, other == home, other):
                    continue
            changes[key], self._origins[key] = value, (partition, timestamp)
            if value is None:
                self._deleted.add(key)
        self.rows.write(changes, 0)

    def forget_deleted(self) -> None:
        """Discard the bookkeeping for deleted keys. Call it only when all partitions are read to their ends,
        so that no older value of a deleted key can still arrive."""
        for key in self._deleted:
            if key not in self.rows:
                del self._origins[key]
        self._deleted.clear()
