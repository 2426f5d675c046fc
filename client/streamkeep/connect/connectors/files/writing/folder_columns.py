"""What the sinks know of the columns of a topic's folder, and the form in which they store it. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy
from dataclasses import dataclass, field, fields

import msgspec

from streamkeep.datatypes.declarations import ANY, NULL, ColumnType, parse_type
from streamkeep.datatypes.field_changes import FieldPath


@dataclass
class FolderColumns:
    """The columns that a folder's files have, or are about to have.

    It only grows: a name keeps its column, and a type is only replaced by one that holds all its values. A
    file that fits one version therefore merges with the files of every later one.
    """

    names: dict[FieldPath, str] = field(default_factory=dict)
    """The column or member in which each field is written, by the path of its parent and its own name."""
    aliases: dict[FieldPath, str] = field(default_factory=dict)
    """Like `names`, for fields' other names. Settings may use them, and so may a task that has yet to learn
    of a schema's latest version."""
    tables: dict[str, list[str]] = field(default_factory=dict)
    """The columns that each database table still has, in its order. Under "" are those of a surveyed file."""
    types: dict[str, ColumnType] = field(default_factory=dict)
    """The type that a reader gets for each column by merging all files. Text files have published ones."""
    mixed_text: set[FieldPath] = field(default_factory=set)
    """The text parts that already hold other types as text, or may, and so take any value."""
    large_integers: set[FieldPath] = field(default_factory=set)
    """The integer parts with a value that a double would round."""
    record_types: set[str] = field(default_factory=set)
    """The first two names of record types, which are enough to tell that there are several."""
    sinks: set[str] = field(default_factory=set)
    """The ids of the connectors that have written here."""
    copies: dict[str, str] = field(default_factory=dict)
    """The latest copy of each database table, by `PARTITION/TABLE`. It is "" for rows of no known copy."""
    has_changes: bool = False
    """Whether a database table's update or deletion has been written with its key."""
    has_earlier_files: bool = False
    """Whether the folder had files before it had a catalog."""
    numbers: set[FieldPath] = field(default_factory=set)
    """JSON Lines: the parts whose decimals are numbers. With earlier files, all others are strings."""

    def draft(self) -> FolderColumns:
        """Return a copy for a flush to change."""
        return FolderColumns(*(copy(getattr(self, each.name)) for each in fields(self)))

    def column_path(self, path: FieldPath) -> FieldPath:
        """Return where a field, which may be nested, is written."""
        found: FieldPath = ()
        for name in path:
            found = (*found, self.names.get((*found, name), self.aliases.get((*found, name), name)))
        return found

    def encode(self) -> bytes:
        stored = _Stored(
            list(self.names.items()),
            list(self.aliases.items()),
            self.tables,
            {name: str(each) for name, each in self.types.items()},
            self.mixed_text,
            self.large_integers,
            self.record_types,
            self.sinks,
            self.copies,
            self.has_changes,
            self.has_earlier_files,
            self.numbers,
        )
        return msgspec.json.encode(stored)

    @classmethod
    def decode(cls, data: bytes) -> FolderColumns:
        """Raises ValueError."""
        stored = msgspec.json.decode(data, type=_Stored)
        return cls(
            dict(stored.names),
            dict(stored.aliases),
            stored.tables,
            {name: with_nulls(parse_type(each, is_published=True)) for name, each in stored.types.items()},
            stored.mixed_text,
            stored.large_integers,
            stored.record_types,
            stored.sinks,
            stored.copies,
            stored.has_changes,
            stored.has_earlier_files,
            stored.numbers,
        )


class _Stored(msgspec.Struct):
    names: list[tuple[FieldPath, str]]
    aliases: list[tuple[FieldPath, str]]
    tables: dict[str, list[str]]
    types: dict[str, str]
    mixed_text: set[FieldPath]
    large_integers: set[FieldPath]
    record_types: set[str]
    sinks: set[str]
    copies: dict[str, str]
    has_changes: bool
    has_earlier_files: bool
    numbers: set[FieldPath]


def with_nulls(column_type: ColumnType) -> ColumnType:
    """Return a type in which the parts that are not known have the type of no values."""
    if column_type == ANY:
        return NULL
    return column_type._replace(children=tuple(map(with_nulls, column_type.children)))


def parts_of(column_type: ColumnType, path: FieldPath) -> Iterator[tuple[FieldPath, ColumnType]]:
    """Yield a type and all its parts with their paths. Items have the path of their list or map."""
    yield path, column_type
    if column_type.kind in ("list", "map"):
        yield from parts_of(column_type.children[-1], path)
    for name, member in column_type.members.items():
        yield from parts_of(member, (*path, name))
