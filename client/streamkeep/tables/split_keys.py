"""Notices keys that are in several partitions or have several schemas, and so have several latest rows."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.serializers import Serializer
from streamkeep.tables.notices import Notice

MAX_KEYS = 100_000
_PREFIX_BYTES = 5
_MAX_PREFIXES = 6
"""Binary keys may all start like different schema ids, so only this many are tried."""
_CONSEQUENCE = (
    'so the answer may include replaced and deleted rows; "Latest values" in the reference for tables has a '
    "query that gives one row for each key"
)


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
                    f"when partitions are added, {_CONSEQUENCE}"
                )
        return None


class KeySchemas:
    """Looks for keys of different schema ids in one read. The id is part of a key's bytes, so a record does
    not replace one with an equal key of another id. `view` decodes the keys that have a schema.
    """

    def __init__(self, view: Serializer[bytes] | None) -> None:
        self._view = view
        self._prefixes: dict[bytes, bool] = {}

    def notice(self, batches: Sequence[ConsumedBatch]) -> Notice | None:
        if self._view is None or len(self._prefixes) == _MAX_PREFIXES:
            return None
        keys = {key[:_PREFIX_BYTES]: key for each in batches for key in each.keys or () if key and not key[0]}
        for prefix in sorted(keys.keys() - self._prefixes.keys())[: _MAX_PREFIXES - len(self._prefixes)]:
            self._prefixes[prefix] = self._view.decode(keys[prefix]) != keys[prefix]
        ids = sorted(int.from_bytes(prefix) for prefix, is_id in self._prefixes.items() if is_id)
        if len(ids) < 2:
            return None
        return Notice(
            f"topic {batches[0].topic} has keys with the schema ids {ids[0]} and {ids[1]}, and a key under "
            f"one id does not replace the same key under another, {_CONSEQUENCE}"
        )
