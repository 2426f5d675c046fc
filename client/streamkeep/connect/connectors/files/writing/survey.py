"""Learns the columns of a folder that has no catalog, such as one that 0.8.0 has written, from its files."""

from __future__ import annotations

import asyncio
import csv
import logging
import zlib
from collections.abc import Iterable

from streamkeep.connect import Context
from streamkeep.connect.connectors.files.writing.destination import Destination, Listed
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns, parts_of, with_nulls
from streamkeep.connect.connectors.files.writing.merging import merged
from streamkeep.connect.errors import rewrite_advice
from streamkeep.datatypes.declarations import ANY, TEXT, ColumnType
from streamkeep.datatypes.field_changes import FieldPath
from streamkeep.datatypes.inference import type_of
from streamkeep.datatypes.values import decode_object
from streamkeep_common.limits import KIB, MIB

log = logging.getLogger(__name__)

_NEWEST_FILES = 500
_OLDER_FILES = 500
_PARALLEL_READS = 16
_USUAL_BYTES = 64 * KIB
_MAX_BYTES = 16 * MIB

FileColumns = tuple[dict[str, ColumnType], list[str]]
"""The types of a file's columns, and the columns with an integer that a double would round."""


async def survey(destination: Destination, topic: str, file_format: str, context: Context) -> FolderColumns:
    """Return the columns of the newest files, and of an even sample of the older ones."""
    files = sorted(each for each in await destination.files_below(topic, f".{file_format}") if each.size)
    older, newest = files[:-_NEWEST_FILES], files[-_NEWEST_FILES:]
    sample = [*older[:: len(older) // _OLDER_FILES + 1], *newest]
    columns, conflicts = FolderColumns(has_earlier_files=bool(files)), set[str]()
    seen: set[tuple[str, ColumnType]] = set()
    for start in range(0, len(sample), _PARALLEL_READS):
        reads = (_columns_of(destination, it, file_format) for it in sample[start : start + _PARALLEL_READS])
        for types, large in await asyncio.gather(*reads):
            conflicts.update(_add_file(columns, types, has_types=file_format == "parquet"))
            columns.large_integers.update((name,) for name in large)
            if file_format == "jsonl":
                seen.update(types.items())
    columns.numbers = _numbers_among(seen)
    for name, column_type in columns.types.items():
        columns.mixed_text.update(path for path, part in parts_of(column_type, (name,)) if part == TEXT)
    if conflicts:
        await context.notices.post(
            f"columns:{topic}",
            f"earlier files in {destination.location}/{topic} have different types for "
            f"{', '.join(map(repr, sorted(conflicts)))}, so a reader that merges them may round the values, "
            "read them as text or fail. New files get the type of the newest. For one type throughout, "
            f"declare it in `columns`, {rewrite_advice(context.name)}",
        )
    return columns


def _numbers_among(columns: Iterable[tuple[str, ColumnType]]) -> set[FieldPath]:
    """Return the parts that have had numbers, and never text."""
    kinds = {(path, part.kind) for name, each in columns for path, part in parts_of(each, (name,))}
    numbers = {path for path, kind in kinds if kind in ("integer", "double", "decimal")}
    return {path for path in numbers if (path, "text") not in kinds}


def _add_file(columns: FolderColumns, types: dict[str, ColumnType], *, has_types: bool) -> Iterable[str]:
    """Add the columns of a file that is newer than all so far. Yield those that do not merge."""
    if fields := [name for name in types if not name.startswith("_")]:
        columns.tables[""] = fields
    for name, column_type in types.items():
        own = with_nulls(column_type)
        columns.names.update((path, path[-1]) for path, _ in parts_of(own, (name,)))
        if has_types:
            both = merged(columns.types.get(name, own), own)
            columns.types[name] = both or own
            if both is None:
                yield name


async def _columns_of(destination: Destination, file: Listed, file_format: str) -> FileColumns:
    try:
        if file_format == "parquet":
            return await _footer(destination, file)
        line = await _first_line(destination, file)
        if file_format == "csv":
            return dict.fromkeys(next(csv.reader([line.decode("utf-8-sig")]), ()), ANY), []
        return {name: type_of(value) for name, value in decode_object(line).items()}, []
    except (ValueError, zlib.error, csv.Error, FileNotFoundError) as error:
        log.warning("cannot read the column types of %r: %s", file.name, error)
        return {}, []


async def _footer(destination: Destination, file: Listed) -> FileColumns:
    from streamkeep.connect.connectors.files.writing.parquet_format import footer_size, read_footer

    end = await destination.read(file.name, range(file.size)[-_USUAL_BYTES:])
    if len(end) < (size := footer_size(end)) <= _MAX_BYTES:
        end = await destination.read(file.name, range(file.size)[-size:])
    return read_footer(end)


async def _first_line(destination: Destination, file: Listed) -> bytes:
    for size in (_USUAL_BYTES, _MAX_BYTES):
        start = await destination.read(file.name, range(file.size)[:size])
        if file.name.endswith(".gz"):
            start = zlib.decompressobj(zlib.MAX_WBITS | 16).decompress(start, size)
        if b"\n" in start:
            break
    return start.partition(b"\n")[0]
