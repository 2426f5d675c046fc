"""Collects the fallbacks of the columns of one read, including those that the sample could not show. No I/O.

Only a limited number of records is examined, so that a read of a clean topic does not become slower.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.columns import CONVERSION_ERRORS
from streamkeep.datatypes.declarations import NULL, TEXT, ColumnType
from streamkeep.datatypes.oddities import (
    Diagnosis,
    Located,
    Position,
    all_fit,
    declarable,
    items_of,
    members_of,
    shape_of,
)
from streamkeep.datatypes.values import excerpt
from streamkeep.tables.columns import Columns, Field
from streamkeep.tables.fallbacks import respelling, text_effect
from streamkeep.tables.formats import Formats
from streamkeep.tables.notices import Notice

_EXAMINED_VALUES = 200
_EXAMINED_NULLS = 1_000
_NULL_STRIDE = 512

_Part = tuple[int, ...]
"""The indexes of the children that lead from a column's type to a part of it."""


class FallbackWatch:
    """Gives the warnings about fallbacks for a read of the columns `names`. A read of whole records
    (`is_whole`) reports all unknown fields itself, so it is not searched for other spellings.
    """

    def __init__(self, columns: Columns, names: Collection[str], *, is_whole: bool) -> None:
        fields = {**columns.fields, "_key": columns.key, "_value": columns.value}
        self._read = [fields[name] for name in names if name in fields]
        self._late = (
            {}
            if columns.formats.is_basic
            else {it.name: _LateValues(it) for it in self._read if it.type.contains("null")}
        )
        self._spellings = _LateSpellings({it.name for it in columns.fields.values()}, columns.formats)
        self._is_whole = is_whole

    def add(
        self,
        field: Field,
        batches: Sequence[ConsumedBatch],
        records: list[bytes | None],
        values: list[Any],
        array: pa.Array,
    ) -> None:
        """`records` has the whole value of each record in `batches`, `values` has its field, and `array` is
        the column made of those.
        """
        if field.origin == "declared":
            return
        if late := self._late.get(field.name):
            late.add(batches, values, array)
        if array.null_count and not self._is_whole:
            self._spellings.add(field, batches, records, array)

    def notices(self) -> list[Notice]:
        sampled = {each.problem: each for field in self._read for each in field.fallbacks}
        late = [notice for each in self._late.values() for notice in each.notices()]
        return [*sampled.values(), *late, *self._spellings.notices.values()]


class _LateValues:
    """Watches the parts of a field that are text only because they were null throughout the sample."""

    def __init__(self, field: Field) -> None:
        self._field = field
        self._found: dict[_Part, Located] = {part: [] for part in _null_parts(field.type)}

    def add(self, batches: Sequence[ConsumedBatch], values: list[Any], array: pa.Array) -> None:
        for part, found in self._found.items():
            if len(found) < _EXAMINED_VALUES and _has_values(array, part):
                rows = (row for row, value in enumerate(values) if value is not None)
                located = [(position_of(batches, row), values[row]) for row in rows]
                found.extend(_values_at(located, self._field.type, part)[:_EXAMINED_VALUES])

    def notices(self) -> Iterator[Notice]:
        natural = {part: it for part, found in self._found.items() if found and (it := _natural_type(found))}
        if not natural:
            return
        name, first = self._field.name, next(iter(natural))
        position, value = min(self._found[first], key=lambda each: each[0])
        yield Notice(
            f"{'a part of ' if first else ''}column {excerpt(name)} is text, so "
            f"{text_effect(natural[first])}: it was null throughout the sample, but the record in {position} "
            f"has {excerpt(value)}",
            {name: str(declarable(_completed(self._field.type, natural)))},
            needs_nulls=not all(all_fit(self._found[part], each) for part, each in natural.items()),
        )


class _LateSpellings:
    """Looks for another spelling of a field in the records in which it is null: in the first ones of a read,
    and then at intervals. `known` are the names of the fields that have columns.
    """

    def __init__(self, known: Collection[str], formats: Formats) -> None:
        self.notices: dict[str, Notice] = {}
        self._known, self._formats = known, formats
        self._examined = 0

    def add(
        self, field: Field, batches: Sequence[ConsumedBatch], records: list[bytes | None], array: pa.Array
    ) -> None:
        if field.name in self.notices:
            return
        nulls, index = pc.indices_nonzero(array.is_null()), 0
        while index < len(nulls):
            row = nulls[index].as_py()
            if spelling := self._other_spelling(field.name, records[row]):
                problem = respelling(field.name, position_of(batches, row), spelling)
                self.notices[field.name] = Notice(
                    f"{problem}; the sample missed that spelling, so its values are left out",
                    {spelling: str(declarable(field.type))},
                )
                return
            self._examined += 1
            index += 1 if self._examined < _EXAMINED_NULLS else _NULL_STRIDE

    def _other_spelling(self, name: str, record: bytes | None) -> str | None:
        with suppress(*CONVERSION_ERRORS):  # The read reports what cannot be decoded.
            names = self._formats.fields(record)[1].keys() - self._known if record else ()
            return min((each for each in names if each.lower() == name.lower()), default=None)
        return None


def position_of(batches: Sequence[ConsumedBatch], row: int) -> Position:
    """Return the position of a record, given its index among all the records of `batches`."""
    for batch in batches:
        if row < len(batch):
            return Position(batch.topic, batch.partition, batch.offsets[row])
        row -= len(batch)
    raise IndexError(row)


def _natural_type(values: Located) -> ColumnType | None:
    """Return the type to declare for these values, or None if they compare rightly as text."""
    shape = shape_of(values)
    holds, fitting = shape.text_holds() or ("", None)
    if holds and holds != "integers":  # Those may be codes.
        return fitting or TEXT
    natural = Diagnosis("", shape, values).natural_type
    return None if natural.kind in ("text", "uuid") else natural


def _null_parts(column_type: ColumnType, part: _Part = ()) -> Iterator[_Part]:
    if column_type == NULL:
        yield part
    for index, child in enumerate(column_type.children):
        yield from _null_parts(child, (*part, index))


def _completed(column_type: ColumnType, types: dict[_Part, ColumnType], part: _Part = ()) -> ColumnType:
    children = (_completed(each, types, (*part, index)) for index, each in enumerate(column_type.children))
    return types.get(part) or column_type._replace(children=tuple(children))


def _has_values(array: pa.Array, part: _Part) -> bool:
    for index in part:
        if pa.types.is_struct(array.type):
            array = array.flatten()[index]
        else:
            array = array.items if pa.types.is_map(array.type) else array.values
    return bool(array.null_count < len(array))


def _values_at(values: Located, column_type: ColumnType, part: _Part) -> Located:
    for index in part:
        values = members_of(values, column_type.names[index]) if column_type.names else items_of(values)
        column_type = column_type.children[index]
    return values
