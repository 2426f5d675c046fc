"""Notices values that pandas or Polars change on their way through a DataFrame. No I/O."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterator
from typing import Any
from uuid import UUID

import pyarrow as pa
import pyarrow.compute as pc

from streamkeep.datatypes.declarations import ColumnType, struct_type
from streamkeep.datatypes.values import excerpt
from streamkeep.tables.columns import Columns
from streamkeep.tables.notices import Notice

_MAX_EXACT_FLOAT = 2**53
_UUID_BYTES = 16
_UUID_VERSIONS = range(1, 9)
_JUDGED_VALUES = 100


class RoundedIntegers:
    """Looks for nested integers that pandas rounds. It makes floats of those that have a null among them,
    and its nullable types, which prevent that for a column, do not apply within one.
    """

    def __init__(self, columns: Columns, schema: pa.Schema) -> None:
        self._watched = {
            name: field.name
            for name, field in {**columns.fields, "_key": columns.key}.items()
            if name in schema.names and field.type.children and field.type.contains("integer")
        }
        self._with_nulls: set[str] = set()
        self._large: set[str] = set()

    def notices(self, batch: pa.RecordBatch) -> Iterator[Notice]:
        """Yield a warning for each column at risk, once the batches so far show that it is."""
        for name in list(self._watched):
            if path := next(
                (at for at, part in _integers(batch[name], name) if self._rounds(at, part)), None
            ):
                yield Notice(
                    f"{excerpt(path)} has both nulls and integers that a float cannot hold, which pandas "
                    "rounds unless it gets them from to_arrow().to_pandas(integer_object_nulls=True) or as "
                    "JSON text (Polars and DuckDB keep them)",
                    {self._watched.pop(name): "json"},
                )

    def _rounds(self, path: str, integers: pa.Array) -> bool:
        if integers.null_count:
            self._with_nulls.add(path)
        if any(abs(each or 0) > _MAX_EXACT_FLOAT for each in pc.min_max(integers).as_py().values()):
            self._large.add(path)
        return path in self._with_nulls and path in self._large


def _integers(array: pa.Array, path: str) -> Iterator[tuple[str, pa.Array]]:
    if pa.types.is_integer(array.type):
        yield path, array
    elif pa.types.is_struct(array.type):
        for index, member in enumerate(array.type):
            yield from _integers(array.field(index), f"{path}.{member.name}")
    elif pa.types.is_nested(array.type):
        yield from _integers(array.values, path)


def with_uuids(column_type: ColumnType, rows: list[tuple[Any, Any]]) -> ColumnType:
    """Return a column's type with "uuid" for each binary part that seems to hold UUIDs, as it does in Polars.

    `rows` has each of the column's values for JSON, with the row's `_value` or None.
    """
    if not column_type.contains("binary"):
        return column_type
    rows = [each for each in rows if each[0] is not None]
    if column_type.kind == "struct":
        return struct_type(
            {
                name: with_uuids(member, [(value[name], text) for value, text in rows])
                for name, member in column_type.members.items()
            }
        )
    if column_type.children:
        items = [
            (it, text)
            for value, text in rows
            for it in (value.values() if isinstance(value, dict) else value)
        ]
        *key, item = column_type.children
        return column_type._replace(children=(*key, with_uuids(item, items)))
    judged = rows[:_JUDGED_VALUES]
    have_size = all(len(value) == _UUID_BYTES for value, _ in judged)
    are_uuids = have_size and 2 * sum(_is_uuid(*each) for each in judged) > len(judged)
    return ColumnType("uuid") if are_uuids else column_type


def _is_uuid(value: bytes, original: object) -> bool:
    """The record's own text decides. Without it, the bits do, which one digest in eight also has."""
    text, parsed = original if isinstance(original, str) else "", UUID(bytes=value)
    return str(parsed) in text or (parsed.version in _UUID_VERSIONS and b64encode(value).decode() not in text)
