"""The operator of `to_rows`, which writes results as flat rows."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from msgspec.structs import replace

from streamkeep.datatypes.declarations import TYPES_HEADER
from streamkeep.datatypes.defaults import all_with_defaults
from streamkeep.datatypes.row_keys import TABLE_KEY_HEADER, key_header
from streamkeep.streams.engine.column_types import ABOUT_THE_VALUE, cached_header
from streamkeep.streams.engine.columns import Columns, Headers, group_indexes
from streamkeep.streams.engine.stateless import Sink
from streamkeep.streams.engine.type_hints import with_type_hints
from streamkeep.streams.json_types import non_finite_errors
from streamkeep.streams.placement import hashed_bytes
from streamkeep.streams.published_types import field_types
from streamkeep.streams.rows import FlatRow, column_types
from streamkeep_common.partitioning import positive_murmur2


class RowSink(Sink):
    """Writes each result as the row that the `RowForm` in `step.config` makes of it."""

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.apply(self.step.key.encode, batch, batch.keys)
        batch = batch.with_keys(keys)
        batch, rows = self.apply(self._row, batch, keys, all_with_defaults(batch.values))
        if not self.step.is_inherited:
            errors = non_finite_errors([row.fields for row in rows], [row.value for row in rows])
            batch, rows = self.without_failed(batch, rows, errors)
        headers = list(map(self._headers, rows, batch.keys, batch.headers or [()] * len(rows)))
        values = [row.value for row in rows]
        batch = replace(batch, values=[row.fields for row in rows], headers=headers)
        batch = with_type_hints(batch, values)  # For types within nested values.
        batch = replace(batch, keys=[row.key for row in rows], values=values)
        for partition, indexes in group_indexes(map(self._partition, rows)).items():
            self.write_serialized(self.step.topic, batch.take(indexes), partition)

    def _partition(self, row: FlatRow) -> int | None:
        """Return None if the producer chooses the right partition by the record's key."""
        if (hashed := hashed_bytes(row.key, row.key_columns)) == row.key:
            return None
        return positive_murmur2(hashed) % self.context.environment.topic_partitions[self.step.topic]

    def _row(self, key: bytes, result: Any) -> FlatRow:
        # Decoding gives equal keys, such as the decimals 1.0 and 1.00, the same form, and so the same row.
        row: FlatRow = self.step.config.row(self.step.key.decode(key), result)
        return row

    def _headers(self, row: FlatRow, table_key: bytes, earlier: Headers) -> Headers:
        headers = [each for each in earlier if each[0] not in ABOUT_THE_VALUE]
        headers.append(_key_header(row.key_columns))
        if row.value is not None:
            if types := column_types(row.fields, field_types(earlier)):
                headers.append(cached_header(TYPES_HEADER, *types.items()))
            if self.step.is_table and table_key != row.key:
                headers.append((TABLE_KEY_HEADER, table_key))
        return headers


_key_header = lru_cache(maxsize=64)(key_header)
