"""Turns records into runs: groups of consecutive rows that one SQL statement can write. No I/O."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby
from operator import itemgetter
from typing import Literal, NamedTuple, TypeAlias

import msgspec

from streamkeep.connect import Record, Rejected
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.records import JsonKey, runs_of
from streamkeep.connect.schemas import registry_hint
from streamkeep.datatypes.declarations import published_types
from streamkeep.datatypes.inference import is_typed_text
from streamkeep.datatypes.row_keys import JSON_KEY_HEADER, is_null_key
from streamkeep_common.settings.moments import TimeError

_STRING_KINDS = {"text": "a string", "binary": "bytes"}
_PLAIN_FORMATS = ("auto", "plain")

Fields: TypeAlias = dict[str, bytes]
"""A record's fields by name. The values remain JSON text, so that numbers and documents keep every digit."""
Converter: TypeAlias = Callable[[bytes], object]

NULL = b"null"
_BAD_VALUE = (ValueError, ArithmeticError, RecursionError, msgspec.DecodeError)
_decode_object = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_string = msgspec.json.Decoder(str).decode


class ColumnTypeError(ValueError):
    """Raised by a converter whose message says how to alter its column."""


class NeedsAlteration(Rejected):
    """Tells the user to alter a column, which must therefore stay even if this batch has added it."""


class Column(NamedTuple):
    convert: Converter
    is_required: bool
    """Whether the column is NOT NULL and has no default."""
    is_generated: bool
    kind: Literal["scalar", "text", "json", "untyped"] = "scalar"
    """The category of the column's type, which decides how a record key is parsed. `json` includes arrays."""
    rounds: Callable[[bytes], bool] | None = None
    """Returns whether the database rounds a value, for a column that may do so without an error."""
    holds: Literal["text", "binary"] | None = None
    """Which strings the column is for, if it is known to be for only one kind."""
    has_default: bool = False
    """Whether the database has a value of its own for a new row that lacks the column."""
    made_for: tuple[str, ...] = ()
    """If the sink has created the column for a published type: that SQL type, and then its present one."""
    plain_lines: re.Pattern[bytes] | None = None
    """Matches lines of JSON values that the database reads rightly as they are, apart from their quotes."""


@dataclass(frozen=True)
class Table:
    name: str
    columns: Mapping[str, Column]
    key: tuple[str, ...]
    """The names of the key columns, or empty if rows are only appended."""
    keys_with_nulls: tuple[frozenset[str], ...] = dataclasses.field(default=(), kw_only=True)
    """The columns of each unique index in which NULL is a value like any other."""

    @property
    def allows_null_key(self) -> bool:
        return frozenset(self.key) in self.keys_with_nulls

    def column_of(self, field: str) -> str | None:
        """Return the name of the column for a record field, or None if no column matches. An exact match is
        preferred; otherwise letter case is ignored."""
        if field in self.columns:
            return field
        return next((name for name in self.columns if name.lower() == field.lower()), None)

    def can_insert(self, names: Sequence[str]) -> bool:
        return all(name in names for name, column in self.columns.items() if column.is_required)


class Entry(NamedTuple):
    """A record whose JSON value has been split into fields. `position` is its index in the batch, and
    `fields` is None for a tombstone.
    """

    position: int
    key: bytes | None
    fields: Fields | None


class Run(NamedTuple):
    """Consecutive rows with the same columns, which one SQL statement can write or delete."""

    is_delete: bool
    columns: tuple[str, ...]
    rows: list[tuple[object, ...]]
    other_key: tuple[object, ...] | None = None
    """For a delete, the other primary key that the tombstone's record key could mean, if any. It is used to
    detect a wrong `key_format` setting.
    """


def text_of(value: bytes) -> str:
    """Return the contents of a JSON string, or the JSON text of any other value."""
    return _decode_string(value) if value.startswith(b'"') else value.decode()


def parse(position: int, record: Record, settings: Settings) -> Entry:
    key = record.key
    if key and key.startswith(b'"') and settings.key_format == "auto" and _has_json_quotes(key, record):
        key = JsonKey(key)
    elif is_null_key(key, record.headers):
        key = JsonKey(b"null")
    try:
        return Entry(position, key, None if record.value is None else split_fields(record.value))
    except _BAD_VALUE as error:
        raise Rejected(
            f"the value is not a JSON object: {error}{registry_hint(record.value)}", position
        ) from error


def _has_json_quotes(key: bytes, record: Record) -> bool:
    """Return whether the header or the contents show that a key in quotes is a JSON string."""
    try:
        text = _decode_string(key)
    except _BAD_VALUE:
        return False
    return not isinstance(key, JsonKey) and (JSON_KEY_HEADER in record.headers or is_typed_text(text))


def key_fields(
    key: bytes | None, columns: Sequence[str], settings: Settings, *, is_json: bool = False
) -> Fields:
    """Extract the values of the table's key columns from a record key. The record key is either a JSON object
    with those columns or, for a single column, the bare value.

    If the single key column has a JSON type (`is_json`), it gets the whole record key, unless `key_format` is
    `object`.
    """
    if key is None:
        return {}
    is_whole = len(columns) == 1 and settings.key_format != "object"
    if not (is_whole and (is_json or settings.key_format == "value")) and (found := _members(key, columns)):
        return found
    if is_whole:
        if settings.key_format == "json" or isinstance(key, JsonKey) or (is_json and _is_json(key)):
            return {columns[0]: key}
        with suppress(UnicodeDecodeError):
            return {columns[0]: msgspec.json.encode(key.decode())}
    return {}


def plan_runs(table: Table, entries: Iterable[Entry], settings: Settings) -> list[Run]:
    """Return the entries' rows. Raises Rejected for the first entry that does not fit the table."""
    written = [each for each in entries if each.fields is not None or table.key]
    try:
        return _runs(table, written, settings)
    except ValueError as error:
        if half := len(written) // 2:
            plan_runs(table, written[:half], settings)
            plan_runs(table, written[half:], settings)
        ((position, key, fields),) = written  # An entry fails by itself, so one of the halves has raised.
        hint = binary_key_hint([key]) if fields is None else ""
        if is_quoted(key, table, settings) and table.key[0] not in (fields or ()):
            hint = '; the record\'s key is in quotes, which key_format = "json" removes'
        kind = NeedsAlteration if isinstance(error.__cause__, ColumnTypeError) else Rejected
        raise kind(f"the record does not fit the table {table.name}: {error}{hint}", position) from error


def untouched_columns(table: Table, runs: Iterable[Run]) -> set[str]:
    """Return the columns that some upsert leaves as they are, except those that the database fills."""
    if not table.key:
        return set()
    expected = {name for name, each in table.columns.items() if not (each.has_default or each.is_generated)}
    return {name for run in runs if not run.is_delete for name in expected.difference(run.columns)}


def binary_key_hint(keys: Iterable[bytes | None]) -> str:
    """Return advice to append to the error about tombstones, if one of their keys is binary."""
    if not any(key and b"\0" in key for key in keys):
        return ""
    return (
        "; a tombstone's key is binary, like Java's integers, so convert it to text with a custom transform"
    )


def reject_confused_strings(table: Table, entries: Iterable[Entry], records: Sequence[Record]) -> None:
    """Reject a schema's string for a binary column, and its bytes for a text column.

    JSON has bytes in base64, so the first would be decoded and the second stored as base64, without an error.
    """
    for position, _, fields in entries:
        published = published_types(records[position].headers)
        for field, declared in published.members.items() if published and fields else ():
            name = table.column_of(field) if declared.kind in _STRING_KINDS else None
            holds = table.columns[name].holds if name else None
            if holds not in (None, declared.kind) and (fields or {}).get(field, NULL) != NULL:
                raise Rejected(
                    f"the record does not fit the table {table.name}: column {name!r} is {holds}, and the "
                    f"record's schema has {_STRING_KINDS[declared.kind]}; change the type of the column or "
                    "of the field",
                    position,
                )


def _members(key: bytes, columns: Sequence[str]) -> Fields | None:
    with suppress(KeyError, *_BAD_VALUE):
        members = split_fields(key)
        lowered = {name.lower(): value for name, value in members.items()}
        return {name: members.get(name) or lowered[name.lower()] for name in columns}
    return None


def _is_json(key: bytes) -> bool:
    try:
        msgspec.json.decode(key, type=msgspec.Raw)
    except _BAD_VALUE:
        return False
    return True


def _other_key(table: Table, key: bytes, settings: Settings) -> tuple[object] | None:
    """Return the other primary key that the record key could mean, or None if it can be read in only one way.

    For example, `"a"` may mean the text with or without its quotes, depending on the `key_format` setting. A
    text column accepts both, so with the wrong setting a delete would silently match no row.
    """
    column = table.columns[table.key[0]]
    if len(table.key) > 1 or column.kind == "scalar" or settings.key_format in ("value", "object"):
        return None
    members = _members(key, table.key)
    with suppress(*_BAD_VALUE):
        if column.kind == "json":
            return (column.convert(members[table.key[0]]),) if members else None
        if key.startswith(b"{") and not members:
            fields = split_fields(key)
            (value,) = split_fields(fields["payload"]).values() if "payload" in fields else fields.values()
            return (column.convert(value),)
        is_typed = (key.startswith(b'"') or column.kind == "untyped") and not isinstance(key, JsonKey)
        if settings.key_format in _PLAIN_FORMATS and is_typed and not members:
            return (column.convert(key),)
    return None


def split_fields(document: bytes) -> Fields:
    # Concatenation copies a Raw in a fraction of the time that `bytes` takes.
    return {name: b"" + value for name, value in _decode_object(document).items()}


def _runs(table: Table, entries: Sequence[Entry], settings: Settings) -> list[Run]:
    """Raises ValueError, whose message is about an entry only if there is no other."""
    runs: list[Run] = []
    for is_delete, group in groupby(entries, lambda entry: entry.fields is None):
        alike = list(group)
        others = (
            [_other_key(table, it.key, settings) if it.key else None for it in alike] if is_delete else []
        )
        rows = _under_column_names(table, alike, settings)
        for run in runs_of(map(tuple, rows)):
            columns = _converted_columns(table, rows[run])
            converted = list(zip(*columns.values(), strict=True))
            _add_rows(runs, Run(is_delete, tuple(columns), converted), others[run])
    return runs


def _add_rows(runs: list[Run], new: Run, other_keys: Sequence[tuple[object] | None]) -> None:
    """Continue the last run if it has the same columns. A delete that has another key stands alone."""
    if any(other_keys):
        parts = [new._replace(rows=[row], other_key=it) for row, it in zip(new.rows, other_keys, strict=True)]
    else:
        parts = [new]
    for part in parts:
        if runs and runs[-1][:2] == part[:2] and not (part.other_key or runs[-1].other_key):
            runs[-1].rows.extend(part.rows)
        else:
            runs.append(part)


def _under_column_names(table: Table, entries: Sequence[Entry], settings: Settings) -> list[Fields]:
    """Return the entries' fields, with the key columns from the record key for those that lack some."""
    rows = [each.fields or {} for each in entries]
    if not table.columns.keys() >= set().union(*rows):
        rows = [_by_column(table, each, settings) for each in rows]
    is_json = bool(table.key) and table.columns[table.key[0]].kind == "json"
    for index in {index for name in table.key for index, row in enumerate(rows) if name not in row}:
        rows[index] = key_fields(entries[index].key, table.key, settings, is_json=is_json) | rows[index]
    return rows


def _converted_columns(table: Table, rows: Sequence[Fields]) -> dict[str, list[object]]:
    """Convert rows that have the same columns, and leave out the generated ones."""
    columns = {name: list(map(itemgetter(name), rows)) for name in rows[0]}
    if missing := [name for name in table.key if NULL in columns.get(name, [NULL])]:
        _check_null_key(table, rows[0], missing)
    converted = {}
    for name, values in columns.items():
        try:
            if not (column := table.columns[name]).is_generated:
                converted[name] = _converted(column, values)
        except TimeError as error:
            raise ValueError(f"column {name!r}: the value {error}") from error
        except _BAD_VALUE as error:
            raise ValueError(f"column {name!r}: {error}") from error
    if not converted:
        raise ValueError("none of the record's fields matches a column")
    return converted


def _converted(column: Column, values: list[bytes]) -> list[object]:
    if NULL in values:
        others = iter(_converted(column, [each for each in values if each != NULL]))
        return [None if each == NULL else next(others) for each in values]
    if column.plain_lines and column.plain_lines.fullmatch(lines := b"\n".join([*values, b""])):
        with suppress(UnicodeDecodeError):  # The converter says what is wrong.
            # A record key is not checked to be JSON, so it may have several lines.
            if len(texts := lines[:-1].replace(b'"', b"").decode().split("\n")) == len(values):
                return [*texts]
    return list(map(column.convert, values))


def _check_null_key(table: Table, fields: Fields, missing: Sequence[str]) -> None:
    """Raise ValueError unless the missing key columns are explicitly null, and the table allows that."""
    absent = [name for name in missing if name not in fields]
    problem = f"neither the record's value nor its key has the key column {(absent or missing)[0]!r}"
    if absent:
        raise ValueError(problem)
    if not table.allows_null_key:
        raise ValueError(
            f"{problem}, which is null; to store such a row in PostgreSQL 15 or later, replace the table's "
            f"primary key with UNIQUE NULLS NOT DISTINCT ({', '.join(table.key)}), on nullable columns"
        )


def is_quoted(key: bytes | None, table: Table, settings: Settings) -> bool:
    """Return whether a record key looks like a JSON string, and would be read together with its quotes."""
    if (
        not (key and key.startswith(b'"'))
        or isinstance(key, JsonKey)
        or settings.key_format not in _PLAIN_FORMATS
    ):
        return False
    return len(table.key) == 1 and table.columns[table.key[0]].kind != "json" and _is_json(key)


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
                f"there is no column {field[:100]!r}; if the field was renamed, rename its column, and "
                "otherwise add it, or set auto_create or ignore_unknown_fields"
            )
    return matched
