"""Finds the values that keep a field from having its natural type, which is that of most of its values.
No I/O.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from functools import reduce
from typing import Any, NamedTuple

from streamkeep.datatypes.columns import CONVERSION_ERRORS, Conversion
from streamkeep.datatypes.declarations import (
    JSON,
    MAX_DEPTH,
    NULL,
    TEXT,
    ColumnType,
    list_type,
    map_type,
    struct_type,
)
from streamkeep.datatypes.field_changes import FieldPath
from streamkeep.datatypes.inference import Shape, type_of
from streamkeep.datatypes.values import excerpt


class Position(NamedTuple):
    topic: str
    partition: int
    offset: int

    def __str__(self) -> str:
        return f"topic {self.topic}, partition {self.partition}, offset {self.offset}"


Located = list[tuple[Position, Any]]
"""Values that are not null, each with the position of its record."""


class Oddity(NamedTuple):
    """Why the part of a field at `path` lacks its natural type. `detail` is what the record has there."""

    position: Position
    path: FieldPath
    detail: str
    is_minority: bool = True


class Diagnosis:
    """Examines the values of the field `name`, whose shape is `shape`.

    `natural_type` is the type to declare for it, and `oddities` says why inference has chosen another.
    """

    def __init__(self, name: str, shape: Shape, values: Located) -> None:
        self.oddities: list[Oddity] = []
        self.odd_records: set[Position] = set()
        """The records without which the field would have its natural type. A schema's union has none."""
        self.natural_type = self._type_of(shape, values, (name,), 0)

    def _type_of(self, shape: Shape, values: Located, path: FieldPath, depth: int) -> ColumnType:
        if not values or not shape.may_have_oddities():
            return declarable(shape.column_type())
        if depth >= MAX_DEPTH:
            self.oddities.append(Oddity(values[0][0], path[:1], f"more than {MAX_DEPTH} levels of nesting"))
            self._note_odd(values)
            return JSON
        if shape.expected == JSON:
            position, text = next((each for each in values if isinstance(each[1], str)), (None, ""))
            if position is None:
                return JSON
            self.oddities.append(Oddity(position, path, f"the string {excerpt(text)}"))
            return TEXT
        family, usual, odd = _split(shape, values)
        if odd:
            position, value = odd[0]
            shown = f"{'the string' if isinstance(value, str) else 'the value'} {excerpt(value)}"
            self.oddities.append(Oddity(position, path, f"{shown} among {family}", len(odd) < len(usual)))
        if _needs_one_family(shape, family, depth):
            self._note_odd(odd)
        if isinstance(usual[0][1], list):
            natural = list_type(self._type_of(shape.item_shape(), items_of(usual), path, depth + 1))
        elif isinstance(usual[0][1], dict):
            natural = self._object_type(shape, usual, path, depth)
        else:
            natural = declarable(shape_of(usual, shape.expected).column_type())
        return TEXT if _prefers_text(shape, family, depth) and not all_fit(odd, natural) else natural

    def _note_odd(self, values: Located) -> None:
        self.odd_records.update(position for position, _ in values)

    def _object_type(self, shape: Shape, objects: Located, path: FieldPath, depth: int) -> ColumnType:
        if shape.expected and shape.expected.kind == "map":
            item = self._type_of(shape.item_shape(), items_of(objects), path, depth + 1)
            return map_type(declarable(shape.expected.children[0]), item)
        if not shape.members:
            return JSON
        if shape.are_member_names(shape.members):
            return struct_type(
                {
                    name: self._type_of(each, members_of(objects, name), (*path, name), depth + 1)
                    for name, each in shape.members.items()
                }
            )
        names: set[str] = set()
        odd = []
        for position, value in sorted(objects, key=lambda each: len(each[1])):
            if value.keys() <= names or shape.are_member_names(names | value.keys()):
                names.update(value)
            else:
                odd.append(position)
        # Text is the natural type of a field whose names are data, but not of a list or struct around it.
        is_data = shape.has_too_many_members and len(odd) > 1
        if odd and (depth > 0 or not is_data):
            clash = "a name that is empty, or differs from another only in case,"
            detail = "too many names for a struct" if shape.has_too_many_members else clash
            self.oddities.append(Oddity(min(odd), path, detail))
            self.odd_records.update(odd)
        return map_type(TEXT, declarable(shape_of(items_of(objects)).column_type()))


def _is_union(shape: Shape) -> bool:
    return shape.expected is not None and not shape.is_known


def _needs_one_family(shape: Shape, family: str, depth: int) -> bool:
    """Text holds every value, but a mixture within a list or an object makes the whole column text."""
    return not _is_union(shape) and (family != "strings" or (depth > 0 and not shape.text_holds()))


def _prefers_text(shape: Shape, family: str, depth: int) -> bool:
    """A part that does not fit would make its whole column null, whereas text keeps every value."""
    return depth > 0 and (_is_union(shape) or family in ("numbers", "booleans"))


def _split(shape: Shape, values: Located) -> tuple[str, Located, Located]:
    """Return the commonest family of the values, the values of that family, and the odd ones."""
    groups: dict[str, Located] = defaultdict(list)
    for each in values:
        groups[shape.family_of(each[1])].append(each)
    # In a tie, a type that refuses the other values is better than text, which would compare them wrongly.
    family = max(groups, key=lambda name: (len(groups[name]), name != "strings"))
    usual = groups.pop(family)
    odd = [each for group in groups.values() for each in group]
    if family == "strings":  # Any text may happen to look like a time.
        odd = [each for each in odd if not isinstance(each[1], str)]
    return family, usual, sorted(odd, key=lambda each: each[0])


def shape_of(values: Located, expected: ColumnType | None = None) -> Shape:
    shape = Shape(depth=1)
    if expected:
        shape.expect(expected)
    shape.add(value for _, value in values)
    return shape


def members_of(objects: Iterable[tuple[Position, Any]], name: str) -> Located:
    return [(at, each[name]) for at, each in objects if isinstance(each, dict) and each.get(name) is not None]


def items_of(values: Located) -> Located:
    """Return the items of lists, or the values of maps."""
    lists = ((at, list(each.values()) if isinstance(each, dict) else each) for at, each in values)
    return [(at, item) for at, each in lists if isinstance(each, list) for item in each if item is not None]


def declarable(column_type: ColumnType) -> ColumnType:
    """Return a type with text for the parts of which nothing is known."""
    if column_type == NULL or column_type.kind == "any":
        return TEXT
    return column_type._replace(children=tuple(map(declarable, column_type.children)))


def widened(column_type: ColumnType, value: Any, *, is_part: bool = False) -> ColumnType:
    """Return a type of the same kind that also holds `value`, or else `column_type` itself."""
    kind = column_type.kind
    if kind == "struct" and isinstance(value, dict):
        members = column_type.members
        wider = members | {name: NULL for name in value if name not in members}
        members = wider if Shape().are_member_names(wider) else members
        return struct_type({name: widened(it, value.get(name), is_part=True) for name, it in members.items()})
    if kind in ("list", "map") and isinstance(value, list if kind == "list" else dict):
        *key, item = column_type.children
        items = value.values() if isinstance(value, dict) else value
        item = reduce(lambda wider, each: widened(wider, each, is_part=True), items, item)
        return column_type._replace(children=(*key, item))
    if value is None or column_type.children:
        return column_type
    own = type_of(value)
    if (
        kind == "null"
        or own.kind == f"{kind}_ns"
        or (kind == "integer" and own.kind in ("double", "decimal"))
    ):
        return own
    is_scalar = kind in ("integer", "double", "decimal", "boolean")
    return TEXT if is_part and is_scalar and not _fit([value], column_type) else column_type


def all_fit(values: Located, declared: ColumnType) -> bool:
    return _fit((value for _, value in values), declared)


def _fit(values: Iterable[Any], declared: ColumnType) -> bool:
    convert = Conversion("declared").to(declared)
    try:
        for value in values:
            convert(value)
    except (*CONVERSION_ERRORS, RecursionError):
        return False
    return True
