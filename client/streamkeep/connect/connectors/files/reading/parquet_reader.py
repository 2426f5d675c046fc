"""Reads a Parquet file as JSON objects."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from io import BufferedIOBase
from itertools import islice
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
from msgspec.structs import replace

from streamkeep.connect.connectors.files.reading.progress import Progress
from streamkeep.connect.connectors.files.reading.rows import Row, UnreadableError
from streamkeep.connect.connectors.files.values import as_text
from streamkeep_common.limits import MIB

_MAX_CHUNK_ROWS = 5_000
_NOT_FINITE = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}


def parquet_chunks(stream: BufferedIOBase, progress: Progress) -> Iterator[tuple[list[Row], Progress]]:
    """Rows, each time with the progress after them. The checksum covers the whole file from the start."""
    try:
        file = pq.ParquetFile(stream, buffer_size=MIB, pre_buffer=False, page_checksum_verification=True)
        stream.seek(progress.position)
        while data := stream.read(MIB):
            progress = progress.after(data, 0)
        for batch in _batches(file, progress.lines):
            objects = _structs(batch.schema.names, batch.columns)
            rows = [
                Row(line, msgspec.json.encode(row)) for line, row in enumerate(objects, progress.lines + 1)
            ]
            progress = replace(progress, lines=progress.lines + len(rows))
            yield rows, progress
    except (pa.ArrowException, OSError, ValueError, msgspec.DecodeError) as error:
        if isinstance(error, OSError) and error.errno:  # Arrow reports damage as OSError without a number
            raise
        raise UnreadableError(f"row {progress.lines + 1}: not readable as Parquet: {error}") from None
    yield [], replace(progress, done=True)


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


def _structs(names: list[str], columns: list[pa.Array]) -> list[dict[str, Any]]:
    if len(set(names)) < len(names):
        raise ValueError("two columns have the same name")
    return [dict(zip(names, row, strict=True)) for row in zip(*map(_values, columns), strict=True)]


def _values(array: pa.Array) -> list[Any]:
    kind = array.type
    if pa.types.is_struct(kind):
        structs = _structs([field.name for field in kind], array.flatten())
        return [
            each if valid else None for each, valid in zip(structs, array.is_valid().to_pylist(), strict=True)
        ]
    if pa.types.is_map(kind):
        maps = _values(array.cast(pa.list_(pa.struct([kind.key_field, kind.item_field]))))
        return _each(maps, lambda pairs: {as_text(key): value for key, value in map(dict.values, pairs)})
    if pa.types.is_nested(kind):
        items = iter(_values(array.flatten()))
        return _each(array.value_lengths().to_pylist(), lambda length: list(islice(items, length)))
    return _scalars(array)


def _scalars(array: pa.Array) -> list[Any]:
    """Python's own time types would lose nanoseconds, and JSON has no NaN."""
    kind = array.type
    if pa.types.is_timestamp(kind):
        texts = array.cast(pa.timestamp(kind.unit)).cast(pa.string()).to_pylist()
        return _each(texts, lambda text: text.replace(" ", "T") + ("Z" if kind.tz else ""))
    if pa.types.is_date(kind) or pa.types.is_time(kind):
        array = array.cast(pa.string())
    values: list[Any] = array.to_pylist()
    if pa.types.is_floating(kind):
        return _each(values, lambda value: value if math.isfinite(value) else _NOT_FINITE[str(value)])
    if isinstance(kind, pa.JsonType):
        return _each(values, lambda text: msgspec.json.decode(text, type=msgspec.Raw))
    return values


def _each(values: list[Any], convert: Callable[[Any], object]) -> list[Any]:
    return [None if value is None else convert(value) for value in values]
