"""Encodes records as a Parquet file, and reads the types of one. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from types import NoneType
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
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
_CAST_FROM_TEXT = ("double", "decimal", "date", "local_timestamp", "timestamp")
"""The kinds for which Arrow either reads a valid text as the column's converter does, or fails."""


def parquet_file(
    records: Sequence[Record], columns: Mapping[str, Column], rows: Rows, compression: str
) -> bytes:
    """Return the bytes of a Parquet file with these records, whose values must fit `columns`."""
    types = {name: _as_stored(each.column_type) for name, each in columns.items()} | rows.metadata
    schema = pa.schema({name: arrow_type(column_type) for name, column_type in types.items()})

    def batch(chunk: Sequence[Record]) -> pa.RecordBatch:
        arrays = [_array(it, columns[name]) for name, it in rows.columns(chunk, columns).items()]
        arrays += map(arrow_array, rows.metadata_columns(chunk).values(), rows.metadata.values())
        return pa.record_batch(arrays, schema=schema)

    group_rows = CHUNK_ROWS * max(1, _ROW_GROUP_CELLS // (len(types) * CHUNK_ROWS))
    output = pa.BufferOutputStream()
    with pq.ParquetWriter(output, schema, compression=compression, write_page_checksum=True) as writer:
        for start in range(0, len(records), group_rows):
            batches = [batch(chunk) for _, chunk in chunks_of(records[start : start + group_rows])]
            writer.write_table(pa.Table.from_batches(batches))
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


def _array(values: list[Any], column: Column) -> pa.Array:
    """Convert a column's values, which must fit it. Arrow does that wherever it gets the same result."""
    column_type = _as_stored(column.column_type)
    types = set(map(type, values)) - {NoneType}
    if types <= {_UNCONVERTED.get(column_type.kind)}:
        return arrow_array(values, column_type)
    is_castable = column_type.kind in _CAST_FROM_TEXT and not column.reads_other_times
    if is_castable and types <= {str, int, Decimal}:
        strings = values if types == {str} else [None if each is None else str(each) for each in values]
        texts = pa.array(strings, pa.string())
        if not column_type.size or _are_within(texts, *column_type.size):
            with suppress(pa.ArrowInvalid):  # The converter knows more forms, and cuts nanoseconds.
                return texts.cast(arrow_type(column_type))
    convert = column.convert
    return arrow_array([None if each is None else convert(each) for each in values], column_type)


def _are_within(numbers: pa.Array, precision: int, scale: int) -> bool:
    """Return whether no number is written with more digits than a decimal has, so that none can overflow."""
    whole = rf"\d{{1,{precision - scale}}}" if precision > scale else "0"
    fraction = rf"(\.\d{{1,{scale}}})?" if scale else ""
    return bool(pc.all(pc.match_substring_regex(numbers, f"^-?{whole}{fraction}$")).as_py())
