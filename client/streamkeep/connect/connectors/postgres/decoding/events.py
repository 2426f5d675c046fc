"""Row change events, and the column layout that gives their values names and types. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import cast

from streamkeep.connect.connectors.postgres.decoding.pgoutput import UNCHANGED, Begin, Change, Row
from streamkeep.connect.connectors.postgres.decoding.values import Reading
from streamkeep.connect.connectors.postgres.offset import Table


class Layout:
    """The names and types of a table's columns between two schema changes."""

    def __init__(self, table: Table, readings: Mapping[str, Reading]) -> None:
        self.table = table
        self.names = list(readings)
        self.key_names = [column.name for column in table.key]
        self.types = {name: each.column_type for name, each in readings.items()}
        self._converters = [each.convert for each in readings.values()]
        self._key_indexes = [self.names.index(name) for name in self.key_names]

    def values(self, row: Row) -> dict[str, object]:
        """Return the row's converted values by column name, without TOASTed values that the server did not
        send."""
        return {
            name: None if text is None else convert(text)
            for name, convert, text in zip(self.names, self._converters, row, strict=True)
            if text is not UNCHANGED
        }

    def key_of(self, row: Row) -> Row:
        return [row[index] for index in self._key_indexes]

    def key_texts(self, row: Row) -> tuple[str, ...]:
        return tuple(cast(bytes, text).decode() for text in self.key_of(row))


@dataclass(slots=True)
class Event:
    """An insert (`c`), update (`u`), delete (`d`) or snapshot read (`r`) of one row, with its transaction."""

    op: str
    layout: Layout
    transaction: Begin
    lsn: int
    old: Row
    new: Row
    fetched: Mapping[str, object] | None = None
    """The values of the TOASTed columns that the server omitted from the new row, as queried from
    the table.
    """

    def key_texts(self) -> tuple[str, ...]:
        return self.layout.key_texts(self.new or self.old)


def events_of(change: Change, layout: Layout, transaction: Begin) -> Sequence[Event]:
    """Return the events for a row change: one event, or a delete and an insert if an update changed the
    key."""
    old, new = change.old, change.new
    if old and new:
        # A TOASTed value is never NULL or empty, so a NULL in the old row means that it was not sent.
        new = [
            before if after is UNCHANGED and before else after for before, after in zip(old, new, strict=True)
        ]
        if layout.key_of(old) != layout.key_of(new):
            return (
                Event("d", layout, transaction, change.lsn, old, []),
                Event("c", layout, transaction, change.lsn, [], new),
            )
    return (Event(change.op, layout, transaction, change.lsn, old, new),)
