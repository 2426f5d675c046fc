"""The latest value of each key of a whole topic, for views and tables with `everywhere=True`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from streamkeep.streams.engine.columns import Headers, copy_of
from streamkeep.streams.engine.state.store import MemoryBackend
from streamkeep.streams.published_types import with_types
from streamkeep_common.partitioning import positive_murmur2


class FirstCopy(NamedTuple):
    """How much a table has of the first copy of a database's table that its topic shows."""

    name: int = 0
    rows: int = 0
    last_new: int = 0
    """The number of the last of those rows whose key the table lacked."""


class LatestRows:
    """Holds the latest value of each key of a topic. Any thread may read `rows`.

    Within a partition, a key's last record wins. A key can also be in several partitions, if partitions were
    added or producers serialize it differently. The record with the newest timestamp then wins. The function
    `canonical` converts all serializations of a key to the same bytes.
    """

    def __init__(self, canonical: Callable[[bytes], bytes] | None) -> None:
        self.rows = MemoryBackend()
        self.first_copy = FirstCopy()
        self._canonical = canonical
        self._origins: dict[bytes, tuple[int, int]] = {}
        """For each key, the partition and timestamp of the record that supplied its current value."""
        self._deleted: set[bytes] = set()

    def apply(
        self,
        partition: int,
        partition_count: int,
        records: Iterable[tuple[bytes | None, bytes | None, int]],
        headers: Mapping[int, Headers] | None = None,
    ) -> None:
        """Apply one partition's (key, value, timestamp) records that have a key. `headers` is by index."""
        changes, first = dict[Any, bytes | None](), self.first_copy
        for index, (raw_key, data, timestamp) in enumerate(records):
            if raw_key is None:
                continue
            key = raw_key if self._canonical is None else self._canonical(raw_key)
            own = headers.get(index, ()) if headers else ()
            if own and (copy := copy_of(own)) and first.name in (0, copy):
                rows = first.rows + 1
                first = FirstCopy(copy, rows, first.last_new if key in self._origins else rows)
            other, other_timestamp = self._origins.get(key, (partition, timestamp))
            if other != partition:
                home = positive_murmur2(raw_key) % partition_count
                if (timestamp, partition == home, partition) < (other_timestamp, other == home, other):
                    continue
            changes[key], self._origins[key] = with_types(data, own) if own else data, (partition, timestamp)
            if data is None:
                self._deleted.add(key)
        self.rows.write(changes, 0)
        self.first_copy = first  # Only now, since a join in another thread may just have missed them.

    def forget_deleted(self) -> None:
        """Discard the bookkeeping for deleted keys. Call it only when all partitions are read to their ends,
        so that no older value of a deleted key can still arrive."""
        for key in self._deleted:
            if key not in self.rows:
                del self._origins[key]
        self._deleted.clear()
