"""Keeps rows out of the folder of missing values, unless their value is known to be missing. No I/O.

Without a schema, a field that is optional cannot be told from one that is misspelled, renamed or moved.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from typing import Any

from streamkeep.connect import Record, Refused
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns, parts_of
from streamkeep.connect.connectors.files.writing.paths import ABSENT, Level
from streamkeep.datatypes.declarations import published_types
from streamkeep.datatypes.field_changes import FieldPath


def lacks_field(
    level: Level, folder: FolderColumns, records: Sequence[Record], rows: Sequence[dict[str, Any]]
) -> bool:
    """Return whether a record neither has nor publishes the field. Rows have the folder's names."""
    paths = list(map(folder.column_path, level.paths))
    lacking = {
        published_types(record.headers)
        for record, row in zip(records, rows, strict=True)
        if record.value is not None and all(_is_absent(row, each) for each in paths)
    }
    return any(
        not each or {folder.column_path(path) for path, _ in parts_of(each, ())}.isdisjoint(paths)
        for each in lacking
    )


def lacking_field(field: str, optional_fields: Collection[str]) -> Refused:
    optional, name = (json.dumps(each, ensure_ascii=False) for each in ([*optional_fields, field], field))
    example = "" if "." in field else f", such as `rename` with `fields = {{ NEW_NAME = {name} }}`"
    return Refused(
        f"partition_by: a record lacks the field {field!r}. If records may lack it, set "
        f"`optional_fields = {optional}`. If it is misspelled, correct it. If it was renamed or moved, add a "
        f"transform that restores it{example}"
    )


def _is_absent(value: Any, path: FieldPath) -> bool:
    """A field of a null object is null."""
    for name in path:
        if value is not None:
            value = value.get(name, ABSENT) if isinstance(value, dict) else ABSENT
    return value is ABSENT
