"""Chooses decimal types with which a topic's Parquet files can be read as one table. No I/O.

A reader that merges two decimal types needs the whole digits and the places of both. If these come to more
than 38, DuckDB rounds without a warning.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from streamkeep.datatypes.declarations import MAX_DECIMAL_DIGITS, TEXT, ColumnType, decimal_type
from streamkeep.datatypes.inference import Decimals, FieldPath

UNDECLARED = decimal_type(MAX_DECIMAL_DIGITS, 18)
"""The default type of a decimal without a declared scale. It also holds every 64-bit integer."""


class FolderDecimals:
    """The types that one topic's files have. `declared` names the columns whose type the user has set.

    `undeclared` is the type for decimals without a declared scale.
    """

    def __init__(self, declared: Collection[str] = (), undeclared: ColumnType = UNDECLARED) -> None:
        self._undeclared = undeclared
        self._declared = declared
        self._types: defaultdict[FieldPath, set[ColumnType]] = defaultdict(set)
        self._scaled_by_file: set[FieldPath] = set()
        self._doubtful: set[FieldPath] = set()

    def add(self, columns: Mapping[str, ColumnType], *, is_scaled_by_file: bool = False) -> None:
        """Note a file's types. Before 0.4, each file took its scales from its own values."""
        for name, column_type in columns.items():
            for path, part in _scalar_parts(column_type, (name,)):
                self._types[path].add(part)
                is_widest = part.size is not None and part.size[0] == MAX_DECIMAL_DIGITS
                if is_scaled_by_file and is_widest and name not in self._declared:
                    self._scaled_by_file.add(path)

    def add_unread_files(self) -> None:
        """Note that the folder has more files than were added."""
        self._doubtful |= self._scaled_by_file

    def choose(self, path: FieldPath, values: Decimals) -> ColumnType:
        """Return the type for a new file: a decimal that merges with the folder's, or else text."""
        stored = self._types.get(path, set())
        if values.declared is None and TEXT in stored and not _sizes(stored):
            return TEXT
        chosen = values.declared or self._undeclared
        if not _can_merge(_sizes({chosen, *stored})):
            precision, scale = max(_sizes(stored), key=lambda size: size[::-1])
            chosen = decimal_type(precision, scale)
            if path in self._scaled_by_file and not values.declared:
                self._doubtful.add(path)
        return chosen if values.fit(chosen) else TEXT

    def warning(self, folder: str) -> str | None:
        """Return what to tell the user if the files in `folder` may not merge as numbers without loss."""
        paths = self._doubtful.union(path for path, types in self._types.items() if _conflict(types))
        if not (names := sorted({path[0] for path in paths})):
            return None
        as_text = ", ".join(f'{json.dumps(name, ensure_ascii=False)} = "text"' for name in names)
        return (
            f"the Parquet files in {folder} may have different types for the decimals in "
            f"{', '.join(map(repr, names))}, so a reader that merges them can round them, read them as text "
            "or fail. The files have every digit. For one type that holds every value, stop the sink, set "
            f"`columns = {{ {as_text} }}`, and, if the topic still has all records, empty the folder and "
            "reset the sink's offsets. "
            f"In DuckDB, this query reads them exactly, as text: {_exact_query(folder, names)}"
        )


def _scalar_parts(column_type: ColumnType, path: FieldPath) -> Iterator[tuple[FieldPath, ColumnType]]:
    if column_type.kind in ("list", "map"):
        yield from _scalar_parts(column_type.children[-1], path)
    elif column_type.kind in ("decimal", "text", "double", "float"):
        yield path, column_type
    for name, member in column_type.members.items():
        yield from _scalar_parts(member, (*path, name))


def _sizes(types: Collection[ColumnType]) -> list[tuple[int, int]]:
    return [each.size for each in types if each.size]


def _can_merge(sizes: list[tuple[int, int]]) -> bool:
    whole_digits = max(precision - scale for precision, scale in sizes)
    return whole_digits + max(scale for _, scale in sizes) <= MAX_DECIMAL_DIGITS


def _conflict(types: Collection[ColumnType]) -> bool:
    sizes = _sizes(types)
    return bool(sizes) and (len(sizes) < len(types) or not _can_merge(sizes))


def _exact_query(folder: str, names: list[str]) -> str:
    """Return a query that reads these columns a second time, because only `schema` casts file by file."""
    files = _literal(f"{folder}/**/*.parquet") + ", filename = '_file'"
    columns = ", ".join('"' + name.replace('"', '""') + '"' for name in names)
    schema = ", ".join(
        f"{each}: {{name: {each}, type: 'varchar', default_value: null}}" for each in map(_literal, names)
    )
    return (
        f"select a.* exclude (_file, {columns}), b.* exclude (_file) "  # noqa: S608 - it is only shown
        f"from read_parquet({files}, union_by_name = true) a "
        f"join read_parquet({files}, hive_partitioning = false, schema = map {{{schema}}}) b "
        "on a._file = b._file and a.file_row_number = b.file_row_number"
    )


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
