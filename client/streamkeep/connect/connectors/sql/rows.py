"""Turns records into runs of rows that one statement can write, in the records' order. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby
from typing import NamedTuple, TypeAlias

import msgspec

from streamkeep.connect import Record, Rejected
from streamkeep.connect.connectors.sql.settings import Settings

Fields: TypeAlias = dict[str, bytes]
"""The values are JSON text, so that numbers and documents reach the database digit for digit."""
Converter: TypeAlias = Callable[[bytes], object]

NULL = b"null"
_BAD_VALUE = (ValueError, ArithmeticError, RecursionError, msgspec.DecodeError)
_decode_object = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_string = msgspec.json.Decoder(str).decode


class Column(NamedTuple):
    convert: Converter
    is_required: bool
    """NOT NULL without a default."""
    is_generated: bool


@dataclass(frozen=True)
class Table:
    name: str
    columns: Mapping[str, Column]
    key: tuple[str, ...]
    """Empty if rows are only appended."""

    def column_of(self, field: str) -> str | None:
        """The exact name, or else the same in another case."""
        if field in self.columns:
            return field
        return next((name for name in self.columns if name.lower() == field.lower()), None)

    def can_insert(self, names: Sequence[str]) -> bool:
        return all(name in names for name, column in self.columns.items() if column.is_required)


class Entry(NamedTuple):
    """A record at its position in the batch. A tombstone has no fields."""

    position: int
    key: bytes | None
    fields: Fields | None


class Run(NamedTuple):
    is_delete: bool
    columns: tuple[str, ...]
    rows: list[tuple[object, ...]]


def text_of(value: bytes) -> str:
    """A string's contents, or the JSON text of anything else."""
    return _decode_string(value) if value.startswith(b'"') else value.decode()


def parse(position: int, record: Record) -> Entry:
    try:
        return Entry(position, record.key, None if record.value is None else _fields(record.value))
    except _BAD_VALUE as error:
        raise Rejected(f"the value is not a JSON object: {error}", position) from error


def key_fields(key: bytes | None, columns: Sequence[str], settings: Settings) -> Fields:
    """What a record key says about the key columns: an object's members, or a single column's value."""
    if key is None:
        return {}
    with suppress(*_BAD_VALUE):
        members = {name.lower(): value for name, value in _fields(key).items()}
        if all(name.lower() in members for name in columns):
            return {name: members[name.lower()] for name in columns}
    if len(columns) == 1:
        with suppress(UnicodeDecodeError):
            return {columns[0]: key if settings.key_format == "json" else msgspec.json.encode(key.decode())}
    return {}


def plan_runs(table: Table, entries: Iterable[Entry], settings: Settings) -> list[Run]:
    rows = []
    for position, key, fields in entries:
        try:
            if fields is not None or table.key:
                rows.append((fields is None, _row(table, key, fields or {}, settings)))
        except ValueError as error:
            raise Rejected(f"the record does not fit the table {table.name}: {error}", position) from error
    runs = groupby(rows, key=lambda each: (each[0], tuple(each[1])))
    return [Run(*shape, [tuple(row.values()) for _, row in run]) for shape, run in runs]


def _fields(document: bytes) -> Fields:
    return {name: bytes(value) for name, value in _decode_object(document).items()}


def _row(table: Table, key: bytes | None, fields: Fields, settings: Settings) -> dict[str, object]:
    if not fields.keys() <= table.columns.keys():
        fields = _by_column(table, fields, settings)
    if not all(name in fields for name in table.key):
        fields = key_fields(key, table.key, settings) | fields
    if missing := [name for name in table.key if fields.get(name, NULL) == NULL]:
        raise ValueError(f"neither its value nor its key gives the key column {missing[0]!r}")
    row = {}
    for name, value in fields.items():
        try:
            if not (column := table.columns[name]).is_generated:
                row[name] = None if value == NULL else column.convert(value)
        except _BAD_VALUE as error:
            raise ValueError(f"column {name!r}: {error}") from error
    if not row:
        raise ValueError("none of its fields has a column")
    return row


def _by_column(table: Table, fields: Fields, settings: Settings) -> Fields:
    matched: Fields = {}
    for field, value in fields.items():
        name = table.column_of(field)
        if name in matched:
            raise ValueError(f"two fields match the column {name!r}")
        if name is not None:
            matched[name] = value
        elif value != NULL and not settings.ignore_unknown_fields:
            raise ValueError(
                f"there is no column {field[:100]!r}; add it, or set auto_create or ignore_unknown_fields"
            )
    return matched
