"""Fits records that a schema registry has decoded to a table that was made for another version. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import msgspec

from streamkeep.connect.connectors.sql.rows import Entry, Fields, Table, key_fields, split_fields
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.records import DecodedRecord, JsonKey, Record
from streamkeep.datatypes.branches import BRANCH_FIELD
from streamkeep.datatypes.field_changes import FieldChanges

RECORD_TYPE = "_record_type"

_encode = msgspec.json.encode


def fitted(table: Table, entry: Entry, record: Record, *, adds_columns: bool) -> Entry:
    """Unwrap a union's record, find columns by fields' aliases, and drop defaults that have no column.

    A sink that `adds_columns` keeps the defaults, and gives them columns. A renamed field keeps its column
    even then, because a second one would lack the earlier rows' values.
    """
    if not isinstance(record, DecodedRecord):
        return entry
    key, fields, changes = entry.key, entry.fields, record.value_changes
    if isinstance(key, JsonKey) and record.key_changes.aliases:
        key = _fitted_key(table, key, record.key_changes)
    if changes.is_final:
        changes = FieldChanges(added=changes.added)
    if fields is not None:
        fields = _unwrapped(table, fields, changes.wrapper, adds_columns=adds_columns)
        for name in [each for each in fields if not table.column_of(each)]:
            free = (each for each in changes.aliases.get(name, ()) if _is_free(table, each, fields))
            if alias := next(free, None):
                fields[alias] = fields.pop(name)
            elif name in changes.added and not adds_columns:
                del fields[name]
    entry = Entry(entry.position, key, fields)
    return with_record_type(entry, record) if RECORD_TYPE in table.columns else entry


def with_record_type(entry: Entry, record: Record) -> Entry:
    """Add the name of the record's type, without which a payment and a refund can be equal rows."""
    if entry.fields is None or not (name := record_type_of(record)):
        return entry
    return entry._replace(fields=entry.fields | {RECORD_TYPE: entry.fields.get(RECORD_TYPE) or _encode(name)})


def record_type_of(record: Record) -> str:
    return record.value_changes.record_type if isinstance(record, DecodedRecord) else ""


def taken_column(table: Table, entry: Entry, record: Record) -> tuple[str, str] | None:
    """Return a renamed field and its column, if a newer field has taken the name of that column."""
    if not (isinstance(record, DecodedRecord) and (fields := entry.fields)) or record.value_changes.is_final:
        return None
    earlier_names = record.value_changes.earlier_names
    for name, aliases in record.value_changes.aliases.items():
        if earlier_names and name in fields and not table.column_of(name):
            for alias in earlier_names((name,)):
                if alias in aliases and alias in fields and (column := table.column_of(alias)):
                    return name, column
    return None


def split_columns(table: Table, entry: Entry, record: Record) -> Iterator[tuple[str, str, str]]:
    """Yield each field whose alias came late, the column that it fills, and the other one of that alias."""
    if isinstance(record, DecodedRecord) and (fields := entry.fields):
        for name, aliases in record.value_changes.aliases.items():
            for alias in record.value_changes.late_aliases((name,)):
                own = {it: column for it in (name, *aliases) if (column := table.column_of(it))}
                others = [
                    column for it, column in own.items() if it != alias and (it in fields or alias in fields)
                ]
                if alias in own and others:
                    yield name, others[0], own[alias]


def with_written_names(table: Table, entry: Entry, record: Record) -> Entry:
    """Where a table has columns for both names of a field, also fill the one that the writer has used."""
    if not (isinstance(record, DecodedRecord) and (fields := entry.fields)) or record.value_changes.is_final:
        return entry
    renamed = record.value_changes.written_as.items()
    earlier = {old: fields[new] for new, old in renamed if new in fields and _is_free(table, old, fields)}
    return entry._replace(fields=fields | earlier)


def unfilled_columns(table: Table, entry: Entry, record: Record) -> Iterator[tuple[str, str]]:
    """Yield each field, and its earlier name, whose column stays empty because of a user's transform."""
    if isinstance(record, DecodedRecord) and record.value_changes.is_final and (fields := entry.fields):
        for name, aliases in record.value_changes.aliases.items():
            yield from ((name, each) for each in aliases if name in fields and _is_free(table, each, fields))


def for_new_table(key: tuple[str, ...], entry: Entry, record: Record, settings: Settings) -> Entry:
    """Unwrap a union's record if only that can give a new table its key."""
    if not (isinstance(record, DecodedRecord) and key and entry.fields) or record.value_changes.is_final:
        return entry
    if set(key) <= {*key_fields(entry.key, key, settings), *entry.fields}:
        return entry
    wrapper = record.value_changes.wrapper
    return entry._replace(fields=_unwrapped(Table("", {}, key), entry.fields, wrapper, adds_columns=False))


def _is_free(table: Table, name: str, fields: Fields) -> bool:
    """Return whether the table has a column of this name that none of the fields fills."""
    return (column := table.column_of(name)) is not None and column not in map(table.column_of, fields)


def _unwrapped(table: Table, fields: Fields, wrapper: str, *, adds_columns: bool) -> Fields:
    if not (wrapper and fields.get(wrapper, b"").startswith(b"{")) or table.column_of(wrapper):
        return dict(fields)
    inner = split_fields(fields[wrapper])
    if table.column_of(BRANCH_FIELD):
        inner.setdefault(BRANCH_FIELD, msgspec.json.encode(wrapper))
    if adds_columns and {*map(table.column_of, inner)} <= {None, *table.key}:
        return dict(fields)  # The table has a column for each branch, and has yet to get this one's.
    return inner | {name: value for name, value in fields.items() if name != wrapper}


def _fitted_key(table: Table, key: JsonKey, changes: FieldChanges) -> JsonKey:
    with suppress(msgspec.ValidationError):  # It is no object, and so has no fields.
        fields = split_fields(key)
        for name, aliases in changes.aliases.items():
            for alias in aliases:
                if name in fields and table.column_of(alias) in table.key and _is_free(table, alias, fields):
                    fields[alias] = fields.pop(name)
        return JsonKey(msgspec.json.encode({name: msgspec.Raw(each) for name, each in fields.items()}))
    return key
