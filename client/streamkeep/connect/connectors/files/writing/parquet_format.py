"""Encodes records as a Parquet file, and reads the types of one. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from types import NoneType
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from streamkeep.connect import Record
from streamkeep.connect.connectors.files.writing.layout import Column
from streamkeep.connect.connectors.files.writing.rows import CHUNK_ROWS, Rows, chunks_of
from streamkeep.datatypes.arrow_values import arrow_array, arrow_type, column_types
from streamkeep.datatypes.declarations import ColumnType

_ROW_GROUP_CELLS = 4_000_000
"""The maximum number of cells (rows times columns) in a Parquet row group. The limit counts cells rather than
the records' bytes, because nulls take memory too.
"""
_UNCONVERTED = {"text": str, "integer": int, "boolean": bool}
"""The Python type whose values Arrow takes as they are, for each kind of column that has one."""


def parquet_file(
    records: Sequence[Record], columns: Mapping[str, Column], rows: Rows, compression: str
) -> bytes:
    """Return the bytes of a Parquet file with these records, whose values must fit `columns`."""
    types = {name: _as_stored(each.column_type) for name, each in columns.items()} | rows.metadata
    schema = pa.schema({name: arrow_type(column_type) for name, column_type in types.items()})

    def batches() -> Iterator[pa.RecordBatch]:
        for _, chunk in chunks_of(records):
            values = {
                name: _converted(it, columns[name]) for name, it in rows.columns(chunk, columns).items()
            }
            values |= rows.metadata_columns(chunk)
            yield pa.record_batch(
                [arrow_array(values[name], it) for name, it in types.items()], schema=schema
            )

    remaining, batches_per_group = batches(), max(1, _ROW_GROUP_CELLS // (len(types) * CHUNK_ROWS))
    output = pa.BufferOutputStream()
    with pq.ParquetWriter(output, schema, compression=compression, write_page_checksum=True) as writer:
        while group := list(islice(remaining, batches_per_group)):
            writer.write_table(pa.Table.from_batches(group))
    return bytes(output.getvalue())


def footer_size(end: bytes) -> int:
    """Return how many of a file's last bytes `read_footer` needs, given at least eight of them."""
    return int.from_bytes(end[-8:-4], "little") + 8


def read_footer(end: bytes) -> tuple[dict[str, ColumnType], list[str]]:
    """Return a file's types, and its columns with an integer that a double would round. Raises ValueError."""
    try:
        file = pq.ParquetFile(pa.BufferReader(end))
        types = column_types(file.schema_arrow)
    except (pa.ArrowException, OSError) as error:
        raise ValueError(str(error)) from None
    groups = map(file.metadata.row_group, range(file.metadata.num_row_groups))
    chunks = (group.column(index) for group in groups for index in range(group.num_columns))
    integers = {name for name, each in types.items() if each.kind == "integer"}
    return types, [
        it.path_in_schema for it in chunks if it.path_in_schema in integers and _is_large(it.statistics)
    ]


def _is_large(statistics: pq.Statistics | None) -> bool:
    return bool(statistics and statistics.has_min_max and max(-statistics.min, statistics.max) > 2**53)


def _as_stored(column_type: ColumnType) -> ColumnType:
    """Parquet's own INTERVAL has neither microseconds nor a sign, and Spark cannot read it."""
    if column_type.kind == "interval":
        return ColumnType("duration")
    return column_type._replace(children=tuple(map(_as_stored, column_type.children)))


def _converted(values: list[Any], column: Column) -> list[Any]:
    if set(map(type, values)) <= {_UNCONVERTED.get(column.column_type.kind), NoneType}:
        return values
    convert = column.convert
    return [None if value is None else convert(value) for value in values]
