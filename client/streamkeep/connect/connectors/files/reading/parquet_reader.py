"""Reads a Parquet file as JSON objects."""

from __future__ import annotations

import re
from collections.abc import Iterator
from io import BufferedIOBase
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
from msgspec.structs import replace

from streamkeep.connect.connectors.files.reading.progress import Progress
from streamkeep.connect.connectors.files.reading.rows import Row, UnreadableError
from streamkeep.datatypes.arrow_values import column_types, json_objects, json_values
from streamkeep.datatypes.declarations import types_header
from streamkeep.datatypes.times import EPOCH, MILLISECOND, read_instant
from streamkeep_common.limits import MIB

_MAX_CHUNK_ROWS = 5_000
_VARIANT = re.compile(r"^ *\w+ group field_id=\S+ (.*) \(Variant\(\d+\)\) \{$", re.MULTILINE)
"""PyArrow shows the logical type of a group only in the text of a schema."""


def parquet_chunks(stream: BufferedIOBase, progress: Progress) -> Iterator[tuple[list[Row], Progress]]:
    """Yield the rows of a Parquet file in chunks, each with the read position after it."""
    # The checksum that later identifies the file covers all of it, not just the rows read so far.
    try:
        file = _open(stream, "ns")
        _check_logical_types(file.schema)
        has_int96 = any(file.schema.column(n).physical_type == "INT96" for n in range(len(file.schema)))
        coarse = _batches(_open(stream, "ms"), progress.lines) if has_int96 else None
        # A reader takes nanoseconds for INT96 if the values need them, and their years may rule that out.
        types = types_header(column_types((_open(stream, "us") if has_int96 else file).schema_arrow))
        stream.seek(progress.position)
        while data := stream.read(MIB):
            progress = progress.after(data, 0)
        for batch in _batches(file, progress.lines):
            objects = _objects(batch, next(coarse) if coarse else batch)
            rows = [_row(line, row, types) for line, row in enumerate(objects, progress.lines + 1)]
            progress = replace(progress, lines=progress.lines + len(rows))
            yield rows, progress
    except (pa.ArrowException, OSError, ValueError, OverflowError, msgspec.DecodeError) as error:
        if isinstance(error, OSError) and error.errno:  # Arrow's corruption errors have no errno
            raise
        raise UnreadableError(f"row {progress.lines + 1}: not readable as Parquet: {error}") from None
    yield [], replace(progress, done=True)


def _open(stream: BufferedIOBase, int96_unit: str) -> pq.ParquetFile:
    return pq.ParquetFile(
        stream,
        buffer_size=MIB,
        pre_buffer=False,
        page_checksum_verification=True,
        coerce_int96_timestamp_unit=int96_unit,
    )


def _check_logical_types(schema: pq.ParquetSchema) -> None:
    """Raise ValueError for the types of which Arrow returns the stored bytes instead of the values."""
    leaves = map(schema.column, range(len(schema)))
    found = [(each.path, "INTERVAL") for each in leaves if each.converted_type == "INTERVAL"]
    found += ((name, "VARIANT") for name in _VARIANT.findall(str(schema)))
    if found:
        name, kind = found[0]
        raise ValueError(f"column {name!r} has the type {kind}, which cannot be read; convert it to text")


def _row(line: int, fields: dict[str, Any], types: tuple[str, bytes]) -> Row:
    try:
        return Row(line, msgspec.json.encode(fields), types=types)
    except TypeError:
        value = msgspec.json.encode(fields, enc_hook=lambda out_of_range: out_of_range.text)
        return Row(line, value, "a date or time is too far in the past or future to be read")


def _objects(batch: pa.RecordBatch, coarse: pa.RecordBatch) -> list[dict[str, Any]]:
    """Return the rows of an Arrow batch as dicts, with Parquet's legacy INT96 timestamps corrected.

    `batch` has these timestamps in nanoseconds, which overflow outside the years 1677 to 2262. `coarse` has
    the same rows with milliseconds, and is used to repair the overflowed values.
    """
    objects = json_objects(batch.schema.names, batch.columns)
    for name, column, other in zip(batch.schema.names, batch.columns, coarse.columns, strict=True):
        if column.type != other.type:
            for fields, value in zip(objects, json_values(other), strict=True):
                fields[name] = _unwrapped(fields[name], value)
    return objects


def _unwrapped(fine: Any, coarse: Any) -> Any:
    if isinstance(fine, dict):
        return dict(map(_unwrapped, map(list, fine.items()), map(list, coarse.items())))
    if isinstance(fine, list):
        return list(map(_unwrapped, fine, coarse))
    if fine == coarse or not isinstance(coarse, str):
        return coarse
    # Each wrap subtracts 2**64 nanoseconds, which also shifts the digits below the millisecond.
    wrapped, milliseconds = fine.removesuffix("Z"), coarse.removesuffix("Z")
    if wrapped.startswith(milliseconds):
        return fine
    wrapped_ns = pa.scalar(wrapped).cast(pa.timestamp("ns")).value
    rest_ns = (wrapped_ns - (read_instant(milliseconds) - EPOCH) // MILLISECOND * 10**6) % 2**64
    return f"{milliseconds}{rest_ns:06}{coarse[len(milliseconds) :]}"


def _batches(file: pq.ParquetFile, skip: int) -> Iterator[pa.RecordBatch]:
    for number in range(file.num_row_groups):
        group = file.metadata.row_group(number)
        if skip >= group.num_rows:
            skip -= group.num_rows
            continue
        size = min(_MAX_CHUNK_ROWS, 1 + group.num_rows * MIB // max(1, group.total_byte_size))
        for batch in file.iter_batches(size, row_groups=[number], use_threads=False):
            if skip < len(batch):
                yield batch.slice(skip)
            skip = max(0, skip - len(batch))
