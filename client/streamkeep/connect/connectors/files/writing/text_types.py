"""Keeps each column of a JSON Lines or CSV folder to one kind of published type. No I/O.

A reader infers the types of such files. It takes a column that mixes kinds for text, and sorts it wrongly.
"""

from __future__ import annotations

import json
from collections.abc import Collection

from streamkeep.connect import Refused
from streamkeep.connect.connectors.files.writing.column_choice import are_alike, declarable, successor
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.connectors.files.writing.renaming import Renaming
from streamkeep.datatypes.declarations import JSON, NULL, ColumnType, struct_type


def note_published(
    folder: FolderColumns, renaming: Renaming, declared: Collection[str], file_format: str
) -> None:
    """Note the published types in `folder`. Raises Refused for one that is unlike its column's."""
    has_strings = file_format == "jsonl" and folder.has_earlier_files
    for name, published in renaming.published.members.items() if renaming.published else ():
        if name in declared:
            continue
        stored = folder.types.get(name, NULL)
        if (both := _merged(stored, declarable(published), has_strings=has_strings)) is None:
            field = renaming.field_of(name)
            column, old, new = (
                json.dumps(each, ensure_ascii=False) for each in (name, field, successor(folder, field))
            )
            raise Refused(
                f"the field {name!r} now has the type {published}, which a reader cannot merge with the type "
                f"{stored} of its earlier values. Continue in a new column, with a `rename` transform that "
                f"has `fields = {{ {old} = {new} }}`. To mix both types, set "
                f'`columns = {{ {column} = "json" }}`'
            )
        folder.types[name] = both


def _merged(stored: ColumnType, new: ColumnType, *, has_strings: bool) -> ColumnType | None:
    """`has_strings` says that decimals may be written as strings, unlike other numbers."""
    if stored == NULL:
        return new
    if new == NULL or JSON in (stored, new):
        return stored
    if stored.kind == new.kind == "struct":
        members = stored.members
        for name, each in new.members.items():
            if (both := _merged(members.get(name, NULL), each, has_strings=has_strings)) is None:
                return None
            members[name] = both
        return struct_type(members)
    if stored.kind == new.kind and stored.children:
        item = _merged(stored.children[-1], new.children[-1], has_strings=has_strings)
        return item and stored._replace(children=(*stored.children[:-1], item))
    mixes_strings = has_strings and (stored.kind == "decimal") != (new.kind == "decimal")
    return stored if are_alike(stored, new) and not mixes_strings else None
