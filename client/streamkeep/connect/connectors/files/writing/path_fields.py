"""Tells a field in `partition_by` that is optional from one that is misspelled or renamed. No I/O.

Without a schema, the only sign of a rename is a record that lacks the field, and has another that may hold
its value. That other field is unrelated if any record has had both, with different values.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from streamkeep.connect import Record, Refused
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns, parts_of
from streamkeep.connect.connectors.files.writing.paths import ABSENT, Level, value_at
from streamkeep.datatypes.declarations import published_types
from streamkeep.datatypes.field_changes import FieldPath

_MAX_UNRELATED = 10_000


class PathField:
    """Watches the field of one level during a flush, and notes in `folder` what the rows prove."""

    def __init__(self, level: Level, folder: FolderColumns) -> None:
        self._level = level
        self._folder = folder
        self._suspects: dict[FieldPath, None] = {}
        self._unrelated: dict[FieldPath, set[str]] = {}
        """The folder's unrelated fields, by the path of their object."""
        for field, *path in folder.unrelated:
            if field in ("", level.field):
                self._unrelated.setdefault(tuple(path[:-1]), set()).add(path[-1])

    def add(self, records: Sequence[Record], rows: Sequence[dict[str, Any]]) -> None:
        """Take rows that have the folder's names."""
        paths = self._paths()
        for record, row in zip(records, rows, strict=True):
            for path in paths:
                if value_at(row, path) is not ABSENT:
                    self._add_present(row, path)
                    break
            else:
                others = self._others(row, paths[-1]) if record.value is not None else []
                if not self._suspects.keys() >= set(others) and not self._is_published(record):
                    self._suspects |= dict.fromkeys(others)

    def check(self) -> None:
        """Raise Refused if rows may be about to go to the folder of missing values by mistake."""
        field, folder = self._level.field, self._folder
        optional = f"`optional_fields = [{_quoted(field)}]`"
        if field not in folder.path_fields and folder.names.keys().isdisjoint(self._paths()):
            raise Refused(
                f"partition_by: no record has had the field {field!r}. Correct its name. If it is only rare, "
                f"set {optional}"
            )
        if others := [it for it in self._suspects if it[-1] not in self._unrelated.get(it[:-1], ())]:
            remedy = "a transform that restores its earlier name"
            if len(others) == len(others[0]) == 1 and self._paths()[-1] == (field,):
                entry = f"{_quoted(others[0][0])} = {_quoted(field)}"
                remedy = f"a `rename` transform that has `fields = {{ {entry} }}`"
            names = ", ".join(repr(".".join(each)) for each in others[:10])
            raise Refused(
                f"partition_by: a record lacks the field {field!r}, and has {names}, which may replace it. "
                f"If records may lack it, set {optional}. If it was renamed, add {remedy}"
            )

    def _paths(self) -> list[FieldPath]:
        return list(map(self._folder.column_path, self._level.paths))

    def _add_present(self, row: dict[str, Any], path: FieldPath) -> None:
        folder, field = self._folder, self._level.field
        folder.path_fields.add(field)
        for depth, name in enumerate(path):
            unrelated = self._unrelated.setdefault(path[:depth], set())
            for other in row.keys() - unrelated:
                if row[other] not in (None, row[name]) and len(folder.unrelated) < _MAX_UNRELATED:
                    unrelated.add(other)
                    folder.unrelated.add((field, *path[:depth], other))
            row = row[name]

    def _others(self, row: Any, path: FieldPath) -> list[FieldPath]:
        """Return the fields beside an absent one and beside its parents, unless one of these is null."""
        others: list[FieldPath] = []
        for depth, name in enumerate(path):
            if not isinstance(row, dict):
                return [] if row is None else others
            others += [(*path[:depth], it) for it, value in row.items() if value is not None and it != name]
            row = row.get(name, ABSENT)
        return others

    def _is_published(self, record: Record) -> bool:
        """Return whether the record's schema has the field, which is then merely unset."""
        published = published_types(record.headers)
        parts = parts_of(published, ()) if published else ()
        return not {self._folder.column_path(path) for path, _ in parts}.isdisjoint(self._paths())


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
