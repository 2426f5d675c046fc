"""Gives each field the name that it has in its folder, however its schema has renamed it since. No I/O."""

from __future__ import annotations

import json
from collections.abc import Container, Mapping, Sequence
from typing import Any, NamedTuple

from streamkeep.connect import Refused
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.errors import rewrite_advice, split_field
from streamkeep.datatypes.declarations import ANY, ColumnType, struct_type
from streamkeep.datatypes.field_changes import FieldChanges, FieldPath
from streamkeep.datatypes.inference import type_of


class _Step(NamedTuple):
    """How a field is renamed: its column, and the steps for those of its own fields that need one."""

    column: str
    column_type: ColumnType
    inner: Mapping[str, _Step]


class Renaming:
    """Renames the fields of records that have the same published types and the same changes.

    The fields that it meets are noted in `folder`. It raises Refused if two would share a column.
    """

    def __init__(
        self, folder: FolderColumns, published: ColumnType | None, changes: FieldChanges, sink: str
    ) -> None:
        self._sink = sink
        self._folder = folder
        self._changes = changes
        self._published = published
        self._types = published.members if published else {}
        self._steps = self._plan(self._types, (), ())

    @property
    def published(self) -> ColumnType | None:
        """The published types, under the folder's names."""
        return self._published and _renamed_type(self._published, self._steps)

    def field_of(self, column: str) -> str:
        """Return the records' own name for a column, which is the one that transforms see."""
        return next((name for name, step in self._steps.items() if step.column == column), column)

    def __call__(self, rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
        if not self._steps and self._types.keys() >= set().union(*rows):
            return rows
        return list(map(self._renamed, rows))

    def _renamed(self, fields: dict[str, Any]) -> dict[str, Any]:
        if not fields.keys() <= self._types.keys():
            has_history = self._changes.nested_aliases is not None
            new = {name: type_of(it) if has_history else ANY for name, it in fields.items()}
            self._types = new | self._types
            # Records may have a field under different names, which only collide within one record.
            self._steps |= self._plan({name: self._types[name] for name in fields}, (), ())
        if not self._steps:
            return fields
        if len(renamed := _renamed_object(fields, self._steps)) < len(fields):
            self._check_distinct(
                {it: self._steps[it].column if it in self._steps else it for it in fields}, ()
            )
        return renamed

    def _plan(self, types: Mapping[str, ColumnType], path: FieldPath, parent: FieldPath) -> dict[str, _Step]:
        """Return the steps for the fields at `path`, whose object is written at `parent`."""
        steps = {}
        for name, column in self._columns(types, path, parent).items():
            members = _innermost(types[name]).members
            inner = self._plan(members, (*path, name), (*parent, column)) if members else {}
            if inner or column != name:
                steps[name] = _Step(column, types[name], inner)
        return steps

    def _columns(self, names: Mapping[str, object], path: FieldPath, parent: FieldPath) -> dict[str, str]:
        known, columns = self._folder.names, {}
        aliases = {name: self._aliases(path, name, names) for name in names}
        for name in names:
            earlier = [known.get((*parent, each)) for each in (name, *aliases[name])]
            if earlier[0] is None and (later := self._folder.aliases.get((*parent, name))) not in names:
                earlier.append(later)
            columns[name] = next((each for each in earlier if each is not None), name)
        if self._changes.is_final:
            _check_unchanged(columns, path)
        self._check_distinct(columns, path)
        self._check_whole(columns, aliases, path, parent)
        for name, column in columns.items():
            known[*parent, name] = column
            for alias in aliases[name]:
                self._folder.aliases.setdefault((*parent, alias), column)
        return columns

    def _aliases(self, path: FieldPath, name: str, siblings: Container[str]) -> Sequence[str]:
        """A name that a sibling has now comes last, and counts only if this field has had it before."""
        changes, path = self._changes, self._unwrapped(path)
        if not path:
            others = changes.aliases.get(name, ())
        else:
            others = changes.nested_aliases((*path, name)) if changes.nested_aliases else ()
        earlier = changes.earlier_names((*path, name)) if changes.earlier_names else others
        taken = [each for each in others if each in siblings and each in earlier]
        return [each for each in others if each not in siblings] + taken

    def _unwrapped(self, path: FieldPath) -> FieldPath:
        return path[1:] if self._changes.wrapper and path[:1] == (self._changes.wrapper,) else path

    def _check_whole(
        self,
        columns: dict[str, str],
        aliases: Mapping[str, Sequence[str]],
        path: FieldPath,
        parent: FieldPath,
    ) -> None:
        """Raise Refused if the folder has two columns for a field, because its alias came too late."""
        known = self._folder.names
        for name in filter(aliases.get, columns):
            others = {column for each, column in columns.items() if each != name}
            own = {known.get((*parent, each)) for each in (name, *aliases[name])} - {None, *others}
            for alias in self._changes.late_aliases((*self._unwrapped(path), name)):
                if len(own) > 1 and known.get((*parent, alias)) in own:
                    raise split_field(".".join((*path, name)), alias, "the folder", self._sink)

    def _check_distinct(self, columns: dict[str, str], path: FieldPath) -> None:
        owners: dict[str, str] = {}
        for name, column in columns.items():
            if (other := owners.setdefault(column, name)) != name:
                # The field that has the column's own name is the newcomer.
                top = (*path, other if other == column else name)[0]
                fields = " = ".join(json.dumps(each, ensure_ascii=False) for each in (top, f"{top}_2"))
                new_column = f"in a new column, with a `rename` transform that has `fields = {{ {fields} }}`"
                advice = f"Continue {new_column}"
                if self._changes.nested_aliases:  # Old records are read with the newest names.
                    advice = (
                        f"To give each all its values, {rewrite_advice(self._sink)}. Otherwise continue "
                        f"{new_column}, and query the earlier values of {top!r} in its old column"
                    )
                raise Refused(
                    f"the fields {_dotted(path, other)} and {_dotted(path, name)} would share the column "
                    f"{column!r}, because one has the other's earlier name. {advice}"
                )


def _check_unchanged(columns: dict[str, str], path: FieldPath) -> None:
    """Refuse to rename what a user's function has returned. It may have meant to remove the earlier name."""
    for name, column in columns.items():
        if column != name:
            raise Refused(
                f"the field {_dotted(path, name)} was renamed from {column!r}, which the folder has, and a "
                f"custom transform may know only that name. Make the transform rename {name!r} to {column!r} "
                "before anything else"
            )


def _dotted(path: FieldPath, name: str) -> str:
    return repr(".".join((*path, name)))


def _innermost(column_type: ColumnType) -> ColumnType:
    return _innermost(column_type.children[-1]) if column_type.kind in ("list", "map") else column_type


def _renamed_object(fields: dict[str, Any], steps: Mapping[str, _Step]) -> dict[str, Any]:
    renamed = {}
    for name, value in fields.items():
        if (step := steps.get(name)) is None:
            renamed[name] = value
        else:
            renamed[step.column] = (
                _renamed_value(value, step.column_type, step.inner) if step.inner else value
            )
    return renamed


def _renamed_value(value: Any, column_type: ColumnType, steps: Mapping[str, _Step]) -> Any:
    if column_type.kind == "list" and isinstance(value, list):
        return [_renamed_value(each, column_type.children[-1], steps) for each in value]
    if column_type.kind == "map" and isinstance(value, dict):
        return {key: _renamed_value(each, column_type.children[-1], steps) for key, each in value.items()}
    return _renamed_object(value, steps) if isinstance(value, dict) else value


def _renamed_type(column_type: ColumnType, steps: Mapping[str, _Step]) -> ColumnType:
    if not steps:
        return column_type
    if column_type.kind != "struct":
        *key, item = column_type.children
        return column_type._replace(children=(*key, _renamed_type(item, steps)))
    unchanged = {name: _Step(name, each, {}) for name, each in column_type.members.items()}
    own = (steps.get(name, each) for name, each in unchanged.items())
    return struct_type({it.column: _renamed_type(it.column_type, it.inner) for it in own})
