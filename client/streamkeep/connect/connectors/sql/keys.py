"""Notices record keys that do not identify a row as the table's key does. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

import msgspec

from streamkeep.connect import Record
from streamkeep.connect.connectors.sql.rows import Entry, Table, split_fields
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.datatypes.row_keys import key_columns, row_key


def other_row_key(table: Table, entries: Sequence[Entry], records: Sequence[Record]) -> tuple[str, ...]:
    """Return the columns that identify the rows of Streams' `to_rows`, if they are not the table's key."""
    # The rows of one output are alike, so the first that is no tombstone stands for its batch.
    entry = next((each for each in entries if each.fields), None)
    if not (table.key and entry and entry.fields):
        return ()
    columns = key_columns(records[entry.position].headers)
    own = {name: entry.fields[name] for name in columns if name in entry.fields}
    # The header outlives a transform that renames a column or sets another key, and then says nothing.
    if len(own) < len(columns) or row_key(own) != entry.key:
        return ()
    return () if set(map(table.column_of, columns)) == set(table.key) else columns


def wider_key(table: Table, entries: Sequence[Entry], settings: Settings) -> list[str]:
    """Return the members of a record key that has the table's key columns and more, if there is one."""
    if not table.key or _takes_whole_key(table, settings):
        return []
    columns = set(map(str.lower, table.key))
    # Keys with as many members are alike, so only one of them is decoded.
    samples = {key.count(b":"): key for _, key, _ in entries if key and key.startswith(b"{")}
    for key in samples.values():
        with suppress(ValueError, RecursionError, msgspec.DecodeError):
            if columns < set(map(str.lower, members := split_fields(key))):
                return sorted(members)
    return []


def in_quotes(table: Table, entries: Sequence[Entry]) -> list[Entry]:
    """Return the entries whose row is named only by a key in quotes, if the key column can hold text."""
    if len(table.key) != 1 or table.columns[table.key[0]].kind not in ("text", "untyped"):
        return []
    quoted = (each for each in entries if each.key and each.key.startswith(b'"'))
    return [each for each in quoted if table.key[0] not in map(table.column_of, each.fields or ())]


def _takes_whole_key(table: Table, settings: Settings) -> bool:
    if len(table.key) > 1 or settings.key_format == "object":
        return False
    return settings.key_format == "value" or table.columns[table.key[0]].kind == "json"
