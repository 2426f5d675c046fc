"""Encodes rows as a Parquet file, and reads the types of one. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from streamkeep.datatypes.arrow_values import arrow_array, arrow_type, column_types
from streamkeep.datatypes.columns import converter
from streamkeep.datatypes.declarations import NULL, ColumnType, parse_type
from streamkeep.datatypes.times import TimeFormats, format_of

_FOLDER_DECIMALS = b"streamkeep.decimals"
"""The metadata key of a file whose decimal types were chosen for its whole folder."""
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
    types = parsed_types(columns)
    schema = pa.schema({name: arrow_type(column_type) for name, column_type in types.items()})
    batches = _batches(rows, types, schema, time_formats)
    batches_per_group = max(1, _ROW_GROUP_CELLS // (len(columns) * _DECODED_ROWS))
    output = pa.BufferOutputStream()
    with pq.ParquetWriter(output, schema, compression=compression, write_page_checksum=True) as writer:
        while group := list(islice(batches, batches_per_group)):
            writer.write_table(pa.Table.from_batches(group))
        writer.add_key_value_metadata({_FOLDER_DECIMALS: b"folder"})
    return bytes(output.getvalue())


def parsed_types(columns: Mapping[str, ColumnType | str]) -> dict[str, ColumnType]:
    return {name: _parsed(each) for name, each in columns.items()}


def footer_size(end: bytes) -> int:
    """Return how many of a file's last bytes `read_footer` needs, given at least eight of them."""
    return int.from_bytes(end[-8:-4], "little") + 8


def read_footer(end: bytes) -> tuple[dict[str, ColumnType], bool]:
    """Return a file's types, and whether its decimals' scales may be its own. Raises ValueError."""
    try:
        file = pq.ParquetFile(pa.BufferReader(end))
        return column_types(file.schema_arrow), _FOLDER_DECIMALS not in (file.metadata.metadata or {})
    except (pa.ArrowException, OSError) as error:
        raise ValueError(str(error)) from None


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
