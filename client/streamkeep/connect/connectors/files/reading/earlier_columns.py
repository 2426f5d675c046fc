"""Finds the column names of the files that a source has read."""

from __future__ import annotations

import logging
from collections.abc import Mapping

from streamkeep.connect.connectors.files.reading.listing import File, format_by_name
from streamkeep.connect.connectors.files.reading.progress import Progress, match_files

log = logging.getLogger(__name__)


def earlier_columns(
    files: list[File], entries: Mapping[str, Progress], fixed_format: str | None
) -> tuple[list[tuple[str, ...]], list[str]]:
    """Return each distinct list of column names, oldest first, and the files whose columns are unknown.

    The position in a CSV file includes its header, but a Parquet file must still be among `files`. Files
    without rows do not count.
    """
    matched = match_files([each for each in files if each.format == "parquet"], entries)
    parquet_files = {key: file for file, key in matched.items()}
    found, unknown = [], []
    for key in sorted(entries, key=int):
        entry = entries[key]
        if (table := entry.table) and any(table.spellings):
            found.append(tuple(filter(None, table.names)))
        elif entry.lines and key in parquet_files and (names := _parquet_columns(parquet_files[key])):
            found.append(names)
        elif entry.lines and (fixed_format or format_by_name(entry.name)) == "parquet":
            unknown.append(entry.name)
    return list(dict.fromkeys(filter(None, found))), unknown


def _parquet_columns(file: File) -> tuple[str, ...]:
    import pyarrow as pa
    import pyarrow.parquet as pq

    try:
        with file.open() as stream:
            return tuple(pq.ParquetFile(stream).schema_arrow.names)
    except (pa.ArrowException, OSError, EOFError) as error:  # Its rows are in the topic, so go on.
        log.warning("later files cannot be compared with the columns of %r: %s", file.name, error)
        return ()
