"""Lets DuckDB push a query's column selection and filter down into the scan of a topic. No I/O.

DuckDB calls `scanner(columns, filter)` on an Arrow dataset. This module does not parse the filter. It asks
Arrow whether the filter can be true given a condition such as `_offset <= n`, and finds the offset and time
bounds by bisection. The bounds only limit which records are read; the full filter is still applied to every
batch.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Callable, Iterator
from types import SimpleNamespace

import pyarrow as pa
import pyarrow.dataset as ds

from streamkeep.tables.columns import TIMESTAMP
from streamkeep_common.limits import MAX_TIMESTAMP_MS

POSITIONS = pa.schema({"_partition": pa.int32(), "_offset": pa.int64(), "_timestamp": TIMESTAMP})
"""The columns whose conditions in a query's filter can be pushed down, so that fewer records are fetched."""


class Predicate:
    """A query's filter on a topic's table. It works out which partitions, offsets and timestamps can match,
    so that other records need not be read.
    """

    def __init__(self, schema: pa.Schema, expression: ds.Expression) -> None:
        self._schema = schema
        self.expression = expression

    def uses(self, column: str) -> bool:
        """Return whether the filter refers to `column`. Arrow cannot list a filter's columns, so this checks
        whether the filter fails on a schema without that column.
        """
        others = self._schema.remove(self._schema.get_field_index(column))
        try:
            ds.dataset([], schema=others).scanner(columns=[], filter=self.expression)
        except pa.ArrowInvalid:
            return True
        return False

    def orders(self, column: str) -> bool:
        """Return whether the filter compares `column` with a bound, as in `column >= "a"`."""
        return re.search(rf"\({re.escape(column)} [<>]", str(self.expression)) is not None

    def allows_partition(self, partition: int) -> bool:
        """Return False if no record of the partition can match."""
        return self._may_hold(ds.field("_partition") == pa.scalar(partition, pa.int32()))

    def offsets(self, end: int) -> range:
        """Return the part of `range(end)` whose offsets could match the filter."""
        if not self.uses("_offset"):
            return range(end)
        offset = ds.field("_offset")
        stop = bisect_left(range(end), True, key=lambda at: not self._may_hold(offset >= at))
        return range(self._lower_bound("_offset", end), stop)

    def earliest_ms(self) -> int:
        """Return the earliest timestamp that can match the filter.

        There is no corresponding upper bound. Timestamps may be out of order, so a scan cannot stop at the
        first record that is too late.
        """
        return self._lower_bound("_timestamp", MAX_TIMESTAMP_MS) if self.uses("_timestamp") else 0

    def _lower_bound(self, name: str, end: int) -> int:
        column, kind = ds.field(name), self._schema.field(name).type
        return bisect_left(range(end), True, key=lambda at: self._may_hold(column <= pa.scalar(at, kind)))

    def _may_hold(self, guarantee: ds.Expression) -> bool:
        """Return whether a row that satisfies `guarantee` might match the filter. The result is False only if
        Arrow can prove from the two expressions alone that none does.
        """
        file_format = ds.IpcFileFormat()
        fragment = file_format.make_fragment(pa.py_buffer(b""), partition_expression=guarantee)
        dataset = ds.FileSystemDataset([fragment], self._schema, file_format)
        return any(True for _ in dataset.get_fragments(self.expression))


Scan = Callable[[pa.Schema, Predicate | None], Iterator[pa.RecordBatch]]
"""A function that reads the given columns of the records that match a predicate. It may also return records
that do not match.
"""


class PushdownDataset(ds.InMemoryDataset):  # type: ignore[misc]  # pyarrow has no type stubs
    """An Arrow dataset through which DuckDB passes a query's columns and filter to the scan of a topic. Only
    DuckDB may use it.

    It overrides `scanner`, which neither library documents as an extension point, so tests check that this
    keeps working.
    """

    def __init__(self, schema: pa.Schema, scan: Scan) -> None:
        super().__init__([], schema=schema)
        self._scan = scan

    def scanner(
        self,
        columns: list[str] | None = None,
        filter: ds.Expression | None = None,  # noqa: A002 - DuckDB passes it by this name
        **_options: object,
    ) -> SimpleNamespace:
        """Return an object that gives DuckDB a plain Arrow batch reader over the filtered rows. Arrow's own
        scanner is avoided because it would read ahead without limit.
        """
        wanted = columns or self.schema.names
        schema = pa.schema(map(self.schema.field, wanted))
        reader = pa.RecordBatchReader.from_batches(schema, self._batches(wanted, filter))
        return SimpleNamespace(to_reader=lambda: reader)

    def _batches(self, wanted: list[str], expression: ds.Expression | None) -> Iterator[pa.RecordBatch]:
        predicate = None if expression is None else Predicate(self.schema, expression)
        needed = [
            each for each in self.schema if each.name in wanted or (predicate and predicate.uses(each.name))
        ]
        for batch in self._scan(pa.schema(needed), predicate):
            matching = pa.table(batch) if expression is None else pa.table(batch).filter(expression)
            yield from matching.select(wanted).to_batches()
