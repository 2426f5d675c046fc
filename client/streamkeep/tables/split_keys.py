"""Notices keys that have several schemas, and so have several latest rows."""

from __future__ import annotations

from collections.abc import Sequence

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.serializers import Serializer
from streamkeep.tables.notices import Notice

_PREFIX_BYTES = 5
_MAX_PREFIXES = 6
"""Binary keys may all start like different schema ids, so only this many are tried."""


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
            "one id does not replace the same key under another, so the answer may include replaced and "
            "deleted rows; read all records, and choose the last of each `_key`"
        )
