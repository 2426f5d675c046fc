"""Keeps odd records from deciding the types of columns. Where a column still lacks its natural type or name,
explains that with the sampled record that is the cause. No I/O.

The sample is parsed again for this, but only if its shape shows that something may be odd.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Any

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.columns import CONVERSION_ERRORS
from streamkeep.datatypes.declarations import TEXT, ColumnType
from streamkeep.datatypes.inference import Shape
from streamkeep.datatypes.oddities import Diagnosis, Located, Position, all_fit, members_of, shape_of
from streamkeep.datatypes.values import excerpt
from streamkeep.tables.formats import Formats
from streamkeep.tables.notices import Notice

_BASIC_KINDS = ("integer", "double", "decimal", "boolean")
_BINARY_MARK = re.compile(rb"\A\n|[\x00-\x08\x0b\x0c\x0e-\x1a\x1c-\x1f]")
"""Tells text from binary data that happens to be valid UTF-8. Many Protobuf messages start with a newline."""


class Fallbacks:
    """Gives the warnings for the columns that were inferred from the records in `batches`."""

    def __init__(self, batches: Sequence[ConsumedBatch], formats: Formats) -> None:
        self._batches, self._formats = batches, formats

    def usual_shape(self, name: str, shape: Shape) -> Shape:
        """Return a field's shape without its odd records, unless those are most of them. A read then treats
        an odd record as it would outside the sample: it converts exactly, or the error names it.
        """
        if not shape.may_have_oddities():
            return shape
        values = members_of(self._objects, name)
        odd = Diagnosis(name, shape, values).odd_records
        if not odd or 2 * len(odd) > len(values):
            return shape
        usual = Shape(is_basic=self._formats.is_basic, depth=1)
        if shape.expected:
            usual.expect(shape.expected)
        usual.add(value for position, value in values if position not in odd)
        return usual

    def has_text_values(self) -> bool:
        return _is_mostly_text(self._decoded("values", self._formats.value_bytes))

    def has_text_keys(self) -> bool:
        keys = self._decoded("keys", self._formats.key)
        untyped = [(at, value) for at, (column_type, value) in keys if not column_type]
        return len(untyped) == len(keys) and _is_mostly_text(untyped)

    def of_type(self, name: str, shape: Shape) -> tuple[list[Notice], set[str]]:
        """Return a warning if odd values have made a field, or a part of it, text, and the names of the
        field and the members that it is about.
        """
        if not shape.may_have_oddities():
            return [], set()
        values = members_of(self._objects, name)
        diagnosis = Diagnosis(name, shape, values)
        if self._formats.is_basic and diagnosis.natural_type.kind not in _BASIC_KINDS:
            return [], set()
        notices = list(_type_notices(name, shape, values, diagnosis))
        return notices, {name, diagnosis.oddities[0].path[-1]} if notices else set()

    def of_names(self, columns: Mapping[str, str]) -> dict[str, Notice]:
        """Return a warning for each field that records spell in several ways. `columns` has the column of
        each field. Names that always appear together, and can both have a value, are different fields.
        """
        spellings = defaultdict(list)
        for name in columns:
            spellings[name.lower()].append(name)
        notices: dict[str, Notice] = {}
        for first, *others in (names for names in spellings.values() if len(names) > 1):
            found = (each for other in others for each in self._in_place_of(first, other))
            if respelled := next(found, None):
                listed = ", ".join(excerpt(columns[each]) for each in (first, *others))
                notice = Notice(
                    f"{respelling(first, *respelled)}, so its values are divided among the columns {listed}. "
                    "SQL ignores case, even in quotes; combine the columns with coalesce, and declare their "
                    "fields' types to end this warning"
                )
                notices |= dict.fromkeys((first, *others), notice)
        return notices

    def _in_place_of(self, first: str, other: str) -> Iterator[tuple[Position, str]]:
        rows = [(at, row) for at, row in self._objects if row.get(other) is not None]
        are_distinct = any(row.get(first) is not None for _, row in rows)
        return ((at, other) for at, row in rows if first not in row or not are_distinct)

    def of_binary_values(self) -> Iterator[Notice]:
        """Yield a warning unless `_value`, which was inferred as binary, is binary by nature."""
        values = self._decoded("values", self._formats.value_bytes)
        return _binary_notices("_value", values, has_json=any(row for _, row in self._objects))

    def of_keys(self, shape: Shape, key_type: ColumnType) -> Iterator[Notice]:
        """Yield a warning if odd keys have made `_key` binary, or have cost it the type of its schema."""
        if key_type.kind != "binary" and not (shape.expected and shape.may_have_oddities()):
            return
        keys = self._decoded("keys", self._formats.key)
        typed = [(at, value) for at, (column_type, value) in keys if column_type]
        untyped = [(at, value) for at, (column_type, value) in keys if not column_type]
        if len(typed) <= len(untyped):
            yield from _binary_notices("_key", untyped, has_json=False)
        elif not untyped:
            yield from _type_notices("_key", shape, typed, Diagnosis("_key", shape, typed))
        elif (natural := Diagnosis("_key", shape_of(typed, shape.expected), typed).natural_type) != key_type:
            problem = f"column '_key' is {key_type}, because the key in {untyped[0][0]} has no schema"
            yield Notice(problem, {"_key": str(natural)}, needs_nulls=True)

    @cached_property
    def _objects(self) -> Located:
        return self._decoded("values", lambda value: self._formats.fields(value)[1])

    def _decoded(self, part: str, decode: Callable[[bytes], Any]) -> Located:
        found = []
        for batch in self._batches:
            for offset, data in zip(batch.offsets, getattr(batch, part) or (), strict=False):
                with suppress(*CONVERSION_ERRORS):  # A read reports what cannot be decoded.
                    if data and (value := decode(data)) is not None:
                        found.append((Position(batch.topic, batch.partition, offset), value))
        return found


def respelling(name: str, position: Position, spelling: str) -> str:
    return f"field {excerpt(name)} is spelled {excerpt(spelling)} in {position}"


def text_effect(natural: ColumnType) -> str:
    """Say what goes wrong when values of this type are read as text."""
    if natural.children:
        return "lengths and indexes count the characters of its JSON"
    return "it is compared letter by letter"


def _type_notices(name: str, shape: Shape, values: Located, diagnosis: Diagnosis) -> Iterator[Notice]:
    if not diagnosis.oddities:
        return
    oddity, natural, actual = diagnosis.oddities[0], diagnosis.natural_type, shape.column_type()
    if natural == TEXT and shape.expected:  # A schema's union of strings and other values is text by nature.
        return
    if shape.text_holds() and (natural == TEXT or not oddity.is_minority):
        return  # No record is the odd one, and a query that compares such text has its own warning.
    if actual == TEXT:
        effect = f"is text, so {text_effect(natural)}"
    elif actual.contains("json"):
        effect = "has a part that is JSON text, whose strings keep their quotes in comparisons"
    else:
        effect = "has a part that is text, which is compared letter by letter"
    yield Notice(
        f"column {excerpt(name)} {effect}: the record in {oddity.position} has {oddity.detail} in "
        f"{excerpt('.'.join(oddity.path))}",
        {name: str(natural)},
        needs_nulls=not all_fit(values, natural),
    )


def _binary_notices(column: str, values: Located, *, has_json: bool) -> Iterator[Notice]:
    odd = next((at for at, value in values if not is_utf8(value)), None)
    if odd and (has_json or _is_mostly_text(values)):
        yield Notice(
            f"column {column!r} is binary, so text and JSON functions misread it in every record: in {odd}, "
            "it is not valid UTF-8",
            {column: "text"},
            needs_nulls=True,
        )


def _is_mostly_text(values: Located) -> bool:
    return 2 * sum(is_utf8(value) and not _BINARY_MARK.search(value) for _, value in values) > len(values)


def is_utf8(data: bytes) -> bool:
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True
