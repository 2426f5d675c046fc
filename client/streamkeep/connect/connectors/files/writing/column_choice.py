"""Chooses the types of a new Parquet file, so that it merges with the files of its folder. No I/O.

A column has the type that is declared in `columns`, or else published by the records' writer, or else
inferred from its usual values. Once the folder has a type, that type stays or widens. Whether each value fits
is checked afterwards.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

from streamkeep.connect import Refused
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns, parts_of
from streamkeep.connect.connectors.files.writing.merging import DOUBLE, merged
from streamkeep.connect.errors import rewrite_advice
from streamkeep.datatypes.columns import CONVERSION_ERRORS, NON_FINITE, converter
from streamkeep.datatypes.declarations import (
    ANY,
    JSON,
    MAX_DECIMAL_DIGITS,
    NULL,
    TEXT,
    ColumnType,
    decimal_type,
    list_type,
    map_type,
    struct_type,
)
from streamkeep.datatypes.field_changes import FieldPath
from streamkeep.datatypes.inference import Shape, type_of

UNDECLARED = decimal_type(MAX_DECIMAL_DIGITS, 18)
"""The default type of a decimal without a declared scale. It also holds every 64-bit integer."""

_WRITTEN_AS = {
    **dict.fromkeys(("uuid", "time", "time_ns"), TEXT),  # Spark refuses a file with these types.
    "timestamp_ns": ColumnType(
        "timestamp"
    ),  # Spark refuses nanoseconds too, and they cannot hold the year 1.
    "local_timestamp_ns": ColumnType("local_timestamp"),
    "interval": ColumnType("duration"),
}
_ALIKE = (
    {"integer", "float", "double", "decimal"},
    {"date", "timestamp", "timestamp_ns", "local_timestamp", "local_timestamp_ns"},
    {"time", "time_ns"},
    {"duration", "interval"},
    {"struct", "map"},
)
"""The kinds whose values mean the same, so that a column of one can take those values of another that fit."""


class ColumnChoice:
    """Chooses types for one flush, and notes them in `folder`. `sink` is the connector's name."""

    def __init__(self, folder: FolderColumns, undeclared: ColumnType, sink: str) -> None:
        self._folder = folder
        self._undeclared = undeclared
        self._sink = sink
        self._names = {name.lower(): name for name in folder.types}

    def stored(self, name: str) -> ColumnType:
        """Return the folder's type for a column. Readers ignore the case of names when they merge files."""
        return self._folder.types.get(name) or self._folder.types.get(
            self._names.get(name.lower(), name), NULL
        )

    def declare(self, name: str, declared: ColumnType, shapes: list[Shape]) -> None:
        """Note a column's type from `columns`. Raises Refused if the folder's does not merge with it."""
        stored = self.stored(name)
        if (both := self._merged(stored, declared, (name,))) is None:
            raise Refused(
                f"`columns` declares the field {name!r} as {declared}, which a reader cannot merge with the "
                f"type {stored} that it has in the folder. To keep that type, set {_setting(name, stored)}. "
                f"To change it, {rewrite_advice(self._sink)}"
            )
        self._folder.types[name] = both
        if both.kind == "integer" and any(each.has_large_integers for each in shapes):
            self._folder.large_integers.add((name,))

    def add(self, name: str, field: str, shape: Shape) -> None:
        """Note a column's values, which the records call `field`.

        Raises Refused if their published type is not like the folder's.
        """
        stored = self.stored(name)
        try:
            self._folder.types[name] = self._part(shape, stored, (name,))
        except _ConflictError as conflict:
            path, had, published = conflict.args
            whole = _replaced(stored, (name,), path, had, _holding_both(had, published))
            raise Refused(
                f"the field {'.'.join(path)!r} now has the type {published}, which a reader cannot merge "
                f"with the type {had} of its earlier values. {self._change(name, field, whole)}"
            ) from None

    def checked_type(self, column_type: ColumnType, path: FieldPath) -> ColumnType:
        """Return the type that values must fit. Text takes no numbers, which would sort wrongly in it."""
        if column_type == TEXT:
            return TEXT if path in self._folder.mixed_text else NULL
        if column_type.kind == "struct":
            members = column_type.members.items()
            return struct_type({name: self.checked_type(each, (*path, name)) for name, each in members})
        if column_type.children:
            item = self.checked_type(column_type.children[-1], path)
            return column_type._replace(children=(*column_type.children[:-1], item))
        return column_type

    def advice(self, name: str, field: str, stored: ColumnType, value: Any, time_format: str | None) -> str:
        """Return how to write a value that does not fit its column. `stored` is what files already have."""
        chosen = self._folder.types[name]
        wanted = next(each for each in _other_types(chosen, value) if _holds(each, value, time_format))
        if not self._merged(stored, wanted, (name,)):
            # Left to the usual values, the new column would get the type that has just failed.
            declaration = _setting(successor(self._folder, field), wanted)
            return f"{self._change(name, field, wanted)} and with {declaration}"
        advice = f"To write such values, set {_setting(name, wanted)}"
        if wanted.kind == "interval":
            return f"{advice}, which counts a month as 30 days"
        if chosen == TEXT:
            number = _setting(name, type_of(value))
            rewrite = "" if stored == NULL else f", {rewrite_advice(self._sink)}"
            return f"{advice}. If all are numbers, which text sorts wrongly, instead set {number}{rewrite}"
        return advice

    def _change(self, name: str, field: str, wanted: ColumnType) -> str:
        fields = f"{{ {_quoted(field)} = {_quoted(successor(self._folder, field))} }}"
        return (
            f"For one column with all values, set {_setting(name, wanted)}, {rewrite_advice(self._sink)}. "
            f"Or continue in a new column, with a `rename` transform that has `fields = {fields}`"
        )

    def _part(self, shape: Shape, stored: ColumnType, path: FieldPath) -> ColumnType:
        wanted = self._wanted(shape, stored)
        if wanted == NULL:
            return stored
        if wanted.kind in ("struct", "list", "map") and stored.kind in ("null", wanted.kind):
            return self._nested(shape, wanted, stored, path)
        chosen = self._scalar(shape, wanted, stored, path)
        if chosen == TEXT and shape.expected == ANY and shape.is_mixture:
            self._folder.mixed_text.add(path)
        if chosen.kind == "integer" and shape.has_large_integers:
            self._folder.large_integers.add(path)
        return chosen

    def _wanted(self, shape: Shape, stored: ColumnType) -> ColumnType:
        """Return the type that a part's values ask for. Its own parts are not filled in."""
        if shape.expected == DOUBLE != stored and shape.exceeds_doubles:  # JSON Schema's numbers can.
            return self._undeclared
        if shape.is_known and shape.expected:
            wanted = shape.expected
        elif shape.expected == ANY and shape.is_mixture:  # A union's values are all as its schema intends.
            wanted = TEXT
        else:
            wanted = shape.usual_type(stored)
        if wanted.kind == "struct" and not shape.are_member_names(shape.members):
            return JSON
        is_sized = wanted.size and (shape.is_known or wanted.size[1] == 0)
        return self._undeclared if wanted.kind == "decimal" and not is_sized else wanted

    def _nested(self, shape: Shape, wanted: ColumnType, stored: ColumnType, path: FieldPath) -> ColumnType:
        if wanted.kind == "struct":
            members = stored.members
            for name, member in shape.members.items():
                # A member that is left out makes its records fail, which keeps the others readable.
                if name in members or shape.are_member_names([*members, name]):
                    members[name] = self._part(member, members.get(name, NULL), (*path, name))
            return struct_type(members)
        item = self._part(shape.item_shape(), stored.children[-1] if stored.children else NULL, path)
        if wanted.kind == "list":
            return list_type(item)
        key = (stored.children or wanted.children)[0]
        is_open = key == ANY or (key.kind == "decimal" and not key.size)
        return map_type(key if stored.children else TEXT if is_open else _WRITTEN_AS.get(key.kind, key), item)

    def _scalar(self, shape: Shape, wanted: ColumnType, stored: ColumnType, path: FieldPath) -> ColumnType:
        written = _WRITTEN_AS.get(wanted.kind, wanted)
        if stored == NULL:
            return written
        if not wanted.children and (both := self._merged(stored, written, path)):
            return both
        takes_any = stored == JSON or (stored == TEXT and path in self._folder.mixed_text)
        if shape.is_known and wanted != JSON and not (takes_any or are_alike(stored, wanted)):
            raise _ConflictError(path, stored, written)
        return stored

    def _merged(self, stored: ColumnType, new: ColumnType, path: FieldPath) -> ColumnType | None:
        """Like `merged`, but also return None if a reader would round an integer that the folder has."""
        if (both := merged(stored, new)) is None:
            return None
        integers = {at for at, part in parts_of(stored, path) if part.kind == "integer"}
        doubles = {at for at, part in parts_of(both, path) if part == DOUBLE}
        return None if integers & doubles & self._folder.large_integers else both


def successor(folder: FolderColumns, field: str) -> str:
    """Return a name for a field's new column that no field has had."""
    name = f"{field}_2"
    return successor(folder, name) if (name,) in folder.names else name


def are_alike(one: ColumnType, other: ColumnType) -> bool:
    kinds = {one.kind, other.kind}
    return len(kinds) == 1 or any(kinds <= each for each in _ALIKE)


def declarable(published: ColumnType) -> ColumnType:
    """Return the type to give in `columns` for a column like one that has this published type."""
    if published.kind == "decimal" and not published.size:
        return UNDECLARED
    if published.kind == "any" or (published.kind == "struct" and not published.children):
        return JSON
    return _WRITTEN_AS.get(
        published.kind, published._replace(children=tuple(map(declarable, published.children)))
    )


class _ConflictError(Exception):
    """Has the path of a part, its type in the folder and its published type."""


def _holding_both(stored: ColumnType, published: ColumnType) -> ColumnType:
    """Return a type that, if it is declared, reads the values of both."""
    if stored.children or published.children:
        return JSON
    # The writer has converted its own earlier values, so they are likely to be readable as the new type.
    reads_text = stored == TEXT and published.kind not in ("boolean", "binary")
    if reads_text or (stored.kind, published.kind) == ("integer", "timestamp"):
        return published
    return TEXT


def _replaced(
    whole: ColumnType, at: FieldPath, path: FieldPath, old: ColumnType, new: ColumnType
) -> ColumnType:
    """Return `whole`, which is at the path `at`, with `new` in place of its part `old`."""
    if (at, whole) == (path, old):
        return new
    if whole.kind == "struct":
        members = whole.members.items()
        return struct_type({name: _replaced(each, (*at, name), path, old, new) for name, each in members})
    if whole.children:
        return whole._replace(
            children=(*whole.children[:-1], _replaced(whole.children[-1], at, path, old, new))
        )
    return TEXT if whole == NULL else whole


def _other_types(chosen: ColumnType, value: Any) -> Iterator[ColumnType]:
    """Yield types that hold a column's usual values, best first. The last holds everything."""
    cuts_time = chosen.kind == "date" and isinstance(value, str) and ":" in value
    if chosen.kind == "float":
        yield DOUBLE  # A declared float would take the value too, but round it to seven digits.
    elif not (chosen.contains("null") or cuts_time):
        yield chosen  # A declared type also reads numbers in quotes and other forms of times.
    if chosen.kind == "duration":
        yield ColumnType("interval")
    if chosen.kind.endswith("_ns"):
        yield ColumnType(chosen.kind.removesuffix("_ns"))
    if chosen.kind in ("date", "local_timestamp"):
        yield ColumnType("timestamp")
    if chosen.kind in ("integer", "decimal"):
        least = chosen.size[1] if chosen.size else 0
        yield from (decimal_type(MAX_DECIMAL_DIGITS, places) for places in range(least, MAX_DECIMAL_DIGITS))
        if type(value) is Decimal or value in NON_FINITE:
            yield DOUBLE
    yield JSON if chosen.children else TEXT


def _holds(column_type: ColumnType, value: Any, time_format: str | None) -> bool:
    try:
        converter(column_type, time_format)(value)
    except CONVERSION_ERRORS:
        return False
    return True


def _setting(name: str, column_type: ColumnType) -> str:
    return f"`columns = {{ {_quoted(name)} = {_quoted(str(column_type))} }}`"


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
