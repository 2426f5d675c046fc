"""Encodes rows as a Parquet file. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from streamkeep.datatypes.arrow_values import arrow_array, arrow_type
from streamkeep.datatypes.columns import converter
from streamkeep.datatypes.declarations import NULL, ColumnType, parse_type
from streamkeep.datatypes.times import TimeFormats, format_of

_DECODED_ROWS = 1_000
_ROW_GROUP_CELLS = 4_000_000
"""The maximum number of cells (rows times columns) in a Parquet row group. The limit counts cells rather than
the records' bytes, because nulls take memory too.
"""


def parquet_file(
    rows: Iterator[dict[str, Any]],
    columns: Mapping[str, ColumnType | str],
    compression: str,
    time_formats: TimeFormats = None,
) -> bytes:
    """Return the bytes of a Parquet file with these rows, whose values must fit the types in `columns`."""
    types = {name: _parsed(each) for name, each in columns.items()}
    schema = pa.schema({name: arrow_type(column_type) for name, column_type in types.items()})
    batches = _batches(rows, types, schema, time_formats)
    batches_per_group = max(1, _ROW_GROUP_CELLS // (len(columns) * _DECODED_ROWS))
    output = pa.BufferOutputStream()
    with pq.ParquetWriter(output, schema, compression=compression, write_page_checksum=True) as writer:
        while group := list(islice(batches, batches_per_group)):
            writer.write_table(pa.Table.from_batches(group))
    return bytes(output.getvalue())


def _batches(
    rows: Iterator[dict[str, Any]],
    columns: Mapping[str, ColumnType],
    schema: pa.Schema,
    time_formats: TimeFormats,
) -> Iterator[pa.RecordBatch]:
    while chunk := list(islice(rows, _DECODED_ROWS)):
        arrays = [
            _array([row.get(name) for row in chunk], column_type, format_of(time_formats, name))
            for name, column_type in columns.items()
        ]
        yield pa.record_batch(arrays, schema=schema)


def _parsed(column_type: ColumnType | str) -> ColumnType:
    if not isinstance(column_type, str):
        return column_type
    return NULL if column_type == "null" else parse_type(column_type)


def _array(values: list[Any], column_type: ColumnType, time_format: str | None) -> pa.Array:
    convert = converter(column_type, time_format)
    return arrow_array([None if value is None else convert(value) for value in values], column_type)
