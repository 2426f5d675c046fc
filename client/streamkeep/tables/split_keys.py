"""Notices keys that are in several partitions, and so have several latest rows. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.tables.notices import Notice

MAX_KEYS = 100_000


class SplitKeys:
    """Looks for the keys of a table's sample in other partitions.

    The sample has the first records of each partition. In one that was added, those are keys that moved.
    """

    def __init__(self, sample: Sequence[ConsumedBatch]) -> None:
        keys = ((hash(key), each.partition) for each in sample for key in each.keys or () if key is not None)
        self._partitions = dict(islice(keys, 0, None, sum(map(len, sample)) // MAX_KEYS + 1))

    def notice(self, batches: Sequence[ConsumedBatch]) -> Notice | None:
        for batch in batches:
            sampled = set(map(self._partitions.get, map(hash, batch.keys or ())))
            if others := [each for each in sampled if each is not None and each != batch.partition]:
                first, second = sorted((min(others), batch.partition))
                return Notice(
                    f"topic {batch.topic} has the same key in partitions {first} and {second}, as happens "
                    "when partitions are added, so the answer may include replaced and deleted rows; "
                    '"Latest values" in the reference for tables has a query that gives one row for each key'
                )
        return None
