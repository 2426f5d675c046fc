"""Finds the column names of the files that a source has read."""

from __future__ import annotations

import logging
from collections.abc import Mapping

from streamkeep.connect.connectors.files.reading.listing import File
from streamkeep.connect.connectors.files.reading.progress import Progress, match_files

log = logging.getLogger(__name__)


def earlier_columns(files: list[File], entries: Mapping[str, Progress]) -> list[tuple[str, ...]]:
    """Return each distinct list of names, oldest first. Files without rows do not count.

    The position in a CSV file includes its header, but a Parquet file must still be among `files`.
    """
    matched = match_files([each for each in files if each.format == "parquet"], entries)
    parquet_files = {key: file for file, key in matched.items()}
    found = []
    for key in sorted(entries, key=int):
        if (table := entries[key].table) and any(table.spellings):
            found.append(tuple(filter(None, table.names)))
        elif key in parquet_files and entries[key].lines:
            found.append(_parquet_columns(parquet_files[key]))
    return list(dict.fromkeys(filter(None, found)))


def _parquet_columns(file: File) -> tuple[str, ...]:
    import pyarrow as pa
    import pyarrow.parquet as pq

    try:
        with file.open() as stream:
            return tuple(pq.ParquetFile(stream).schema_arrow.names)
    except (pa.ArrowException, OSError, EOFError) as error:  # Its rows are in the topic, so go on.
        log.warning("later files cannot be compared with the columns of %r: %s", file.name, error)
        return ()
