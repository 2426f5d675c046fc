"""Recognizes the renamed columns of a database table by their places. No I/O.

PostgreSQL's changes do not say that a column was renamed. But a renamed column keeps its place, whereas a new
one always comes last.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from difflib import SequenceMatcher
from itertools import pairwise

from streamkeep.connect import Record, Refused
from streamkeep.connect.connectors.files.writing.column_choice import declarable
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.datatypes.declarations import ColumnType
from streamkeep.datatypes.field_changes import FieldPath


def table_of(record: Record) -> str:
    """Return the connector and table of a record from the `postgres` source, or "" for another."""
    headers = dict(record.headers)
    return (headers.get("source") or b"").decode(errors="replace") if "lsn" in headers else ""


def follow_table(
    folder: FolderColumns, table: str, types: Mapping[str, ColumnType], declared: Collection[str]
) -> None:
    """Note a table's columns in `folder`, where a renamed one gets the place of its earlier name.

    Raises Refused if a column may as well be new, unless it is `declared`.
    """
    before = folder.tables.get(table) or folder.tables.get("", [])
    after = [folder.names.get((name,), name) for name in types]
    new = {name for name in types if (name,) not in folder.names}
    if table in folder.tables and not new:
        # Another partition may still have older records, so a dropped column does not come back.
        folder.tables[table] = [each for each in before if each in after]
        return
    if table in folder.tables:
        _check_places(before, after, types, new.difference(declared))
    folder.names.update(_renames(_replacements(before, after, new), types, declared))
    folder.tables[table] = [folder.names.get((name,), name) for name in types]


def _renames(
    replacements: Iterator[tuple[list[str], list[str], bool]],
    types: Mapping[str, ColumnType],
    declared: Collection[str],
) -> dict[FieldPath, str]:
    """Return the column of each new name that is surely a renamed one's."""
    columns: dict[FieldPath, str] = {}
    for gone, come, is_last in replacements:
        # The sink's own advice gives a new column this suffix, through a transform.
        if len(gone) == len(come) and not is_last and not any(each.endswith("_2") for each in come):
            columns.update(((name,), column) for name, column in zip(come, gone, strict=True))
        elif unclear := [each for each in come if each not in declared]:
            raise _ambiguous(gone[0], unclear[0], types[unclear[0]])
    return columns


def _check_places(
    before: list[str], after: list[str], types: Mapping[str, ColumnType], new: set[str]
) -> None:
    """Raise Refused if a new name is in the place of a column that now comes later.

    Columns never move, so the later one is probably new, and has taken the name of a renamed one.
    """
    names, successors = list(types), dict(pairwise(["", *before]))
    for place, (previous, name) in enumerate(zip(["", *after], names, strict=False)):
        if name in new and (moved := successors.get(previous, "")) in after[place + 1 :]:
            later = names[after.index(moved, place + 1)]
            old_name, new_name, free = (
                json.dumps(it, ensure_ascii=False) for it in (later, name, f"{later}_2")
            )
            raise Refused(
                f"the table's column {name!r} is where {later!r} was, which now comes later. "
                f"If {later!r} is a new column, add a `rename` transform that has "
                f"`fields = {{ {old_name} = {free} }}`. If it is the same as before, set "
                f'`columns = {{ {new_name} = "{declarable(types[name])}" }}`'
            )


def _replacements(
    before: list[str], after: list[str], new: set[str]
) -> Iterator[tuple[list[str], list[str], bool]]:
    """Yield each run of columns that are gone, the new ones in its place, and whether these come last."""
    for _, start, end, first, last in SequenceMatcher(None, before, after, autojunk=False).get_opcodes():
        if gone := [each for each in before[start:end] if each not in after]:
            yield gone, [each for each in after[first:last] if each in new], last == len(after)


def _ambiguous(gone: str, new: str, column_type: ColumnType) -> Refused:
    old_name, new_name = (json.dumps(each, ensure_ascii=False) for each in (gone, new))
    return Refused(
        f"the table's column {gone!r} is gone, and {new!r} has taken its place. If it was renamed, add a "
        f"`rename` transform that has `fields = {{ {new_name} = {old_name} }}`. If it is a new column, set "
        f'`columns = {{ {new_name} = "{declarable(column_type)}" }}`'
    )
