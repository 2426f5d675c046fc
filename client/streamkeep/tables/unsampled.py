"""Collects the fallbacks of the columns of one read, including those that the sample could not show. No I/O.

Few records are parsed again for this, so that a read of a clean topic stays fast.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from functools import reduce
from itertools import compress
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
from streamkeep.datatypes.values import encode, excerpt
from streamkeep.tables.columns import Columns, Field
from streamkeep.tables.fallbacks import respelling, text_effect
from streamkeep.tables.formats import Formats
from streamkeep.tables.notices import Notice

_EXAMINED_VALUES = 200
_JOINED_ROWS = 256
"""So few that their bytes stay in the processor's cache while they are searched."""
_PREFIX_BYTES = 5
_MAX_PREFIXES = 1_000

_Arrays = Sequence[tuple[Field, pa.Array]]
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
            else {
                it.name: _LateValues(it)
                for it in self._read
                if it.origin != "declared" and it.type.contains("null")
            }
        )
        self._spellings = _LateSpellings({it.name for it in columns.fields.values()}, columns.formats)
        self._is_whole = is_whole

    def add_values(
        self, field: Field, batches: Sequence[ConsumedBatch], values: list[Any], array: pa.Array
    ) -> None:
        """`values` has a field of each record in `batches`, and `array` is the column made of those."""
        if late := self._late.get(field.name):
            late.add(batches, values, array)

    def add_records(
        self, batches: Sequence[ConsumedBatch], records: list[bytes | None], arrays: _Arrays
    ) -> None:
        """`records` has the value of each record in `batches`, and `arrays` the columns read of them."""
        if not self._is_whole:
            arrays = [(it, array) for it, array in arrays if array.null_count and it.origin != "declared"]
            self._spellings.add(batches, records, arrays)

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
    """Looks for another spelling of a field in the records in which it is null. `known` are the names of the
    fields that have columns.

    Parsing those records again would be slow, so their bytes are searched first. Binary formats have their
    names in a schema, so one record of each schema id is parsed.
    """

    def __init__(self, known: Collection[str], formats: Formats) -> None:
        self.notices: dict[str, Notice] = {}
        self._known, self._formats = known, formats
        self._prefixes: set[bytes] = set()

    def add(self, batches: Sequence[ConsumedBatch], records: list[bytes | None], arrays: _Arrays) -> None:
        nulls = {it.name: array.is_null() for it, array in arrays if it.name not in self.notices}
        if not nulls:
            return
        flags = reduce(pc.or_, nulls.values()).cast(pa.uint8())
        mask = flags.buffers()[1].to_pybytes()[flags.offset :][: len(flags)]  # Much faster than a list.
        for row in sorted({*_with_other_case(nulls, records, mask), *self._of_new_schemas(records, mask)}):
            names = self._unknown_names(records[row])
            for field, _ in arrays:
                spelling = names.get(field.name.lower())
                if spelling and field.name not in self.notices and nulls[field.name][row].as_py():
                    problem = respelling(field.name, position_of(batches, row), spelling)
                    self.notices[field.name] = Notice(
                        f"{problem}; the sample missed that spelling, so its values are left out",
                        {spelling: str(declarable(field.type))},
                    )

    def _of_new_schemas(self, records: list[bytes | None], mask: bytes) -> Iterator[int]:
        for row in compress(range(len(mask)), mask) if self._formats.values else ():
            prefix = (records[row] or b"")[:_PREFIX_BYTES]
            if prefix not in self._prefixes and len(self._prefixes) < _MAX_PREFIXES:
                self._prefixes.add(prefix)
                yield row

    def _unknown_names(self, record: bytes | None) -> dict[str, str]:
        with suppress(*CONVERSION_ERRORS):  # The read reports what cannot be decoded.
            names = self._formats.fields(record)[1].keys() - self._known if record else ()
            return {each.lower(): each for each in names}
        return {}


def _with_other_case(names: Collection[str], records: list[bytes | None], mask: bytes) -> Iterator[int]:
    """Yield those rows of `mask` whose JSON has one of the names with ASCII letters in another case."""
    spellings = [(each, each.lower()) for each in map(encode, names)]
    chosen = list(compress(records, mask))
    rows: list[int] = []
    for start in range(0, len(chosen), _JOINED_ROWS):
        part = slice(start, start + _JOINED_ROWS)
        if _has_other_case(b"".join(filter(None, chosen[part])), spellings):
            rows = rows or list(compress(range(len(mask)), mask))
            yield from (row for row in rows[part] if _has_other_case(records[row] or b"", spellings))


def _has_other_case(data: bytes, spellings: list[tuple[bytes, bytes]]) -> bool:
    folded = data.lower()
    return any((count := folded.count(lower)) and count > data.count(exact) for exact, lower in spellings)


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
