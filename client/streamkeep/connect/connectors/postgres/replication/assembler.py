"""Assembles replication messages into whole transactions, and tracks the source's offset. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from msgspec.structs import replace

from streamkeep.connect.connectors.postgres.catalog import drift
from streamkeep.connect.connectors.postgres.decoding.events import Event, Layout, events_of
from streamkeep.connect.connectors.postgres.decoding.pgoutput import (
    UNCHANGED,
    Begin,
    Change,
    Commit,
    Keepalive,
    ProtocolError,
    Relation,
    Truncate,
)
from streamkeep.connect.connectors.postgres.decoding.values import Reading
from streamkeep.connect.connectors.postgres.offset import Captured, Offset, Table
from streamkeep_common.limits import KIB, MIB

MAX_TRANSACTION_BYTES = 64 * MIB
"""The size above which a database transaction is written in several Streamkeep transactions, so that each can
finish within `transaction_timeout_s`. It applies to the estimated size of the records, not of the replication
messages.
"""
_HEADER_BYTES = 128
_TOAST_BYTES = 2 * KIB
"""The minimum size of a TOASTed value, used as an estimate when the server does not send the value."""


class Assembler:
    """Collects replication messages into the row events of complete transactions.

    It also tracks the connector's offset: the WAL position and the list of replicated tables.
    """

    # A table whose topic cannot be kept in sync is dropped from the offset, so that it is copied again.

    def __init__(self, offset: Offset, *, ignore_truncate: bool = False) -> None:
        self.offset = offset
        self._ignore_truncate = ignore_truncate
        self._captured = offset.captured
        self._relations: dict[int, tuple[Relation, Mapping[str, Reading]]] = {}
        self._described: list[Relation] = []
        """The Relation messages received since the last change."""
        self._layouts: dict[int, Layout | None] = {}
        self._ready: list[Event] = []
        self._transaction: Begin | None = None
        self._open: list[Event] = []
        self._open_bytes = 0
        self._changes_seen = self._changes_stored = 0

    @property
    def in_transaction(self) -> bool:
        return self._transaction is not None

    @property
    def xid(self) -> int:
        """The id of the transaction that is being received, or 0."""
        return self._transaction.xid if self._transaction else 0

    def table(self, oid: int) -> Table | None:
        return next((each.table for each in self._captured if each.table.oid == oid), None)

    def forget_truncations(self) -> None:
        self.offset = replace(self.offset, truncated=())

    def capture(self, captured: Iterable[Captured]) -> None:
        """Set the tables whose changes are turned into events. Call this only between transactions."""
        assert not self.in_transaction
        self._captured = tuple(captured)
        self._layouts.clear()
        self.offset = replace(self.offset, captured=self._captured)

    def describe(self, relation: Relation, readings: Mapping[str, Reading]) -> None:
        self._relations[relation.oid] = relation, readings
        self._layouts.pop(relation.oid, None)
        self._described.append(relation)

    def advance(self, lsn: int) -> None:
        """Move the source's offset forward to `lsn`, unless a transaction is only partly received. The caller
        must already have passed in all transactions that committed before `lsn`.
        """
        if not self.in_transaction and lsn > self.offset.lsn:
            self.offset = replace(self.offset, lsn=lsn)

    def add(self, message: Begin | Change | Truncate | Commit | Keepalive, size: int) -> None:
        if isinstance(message, Change | Truncate):
            self._change(message, size)
        elif isinstance(message, Begin):
            self._begin(message)
        elif isinstance(message, Commit):
            self._transaction = None
            self._release(message.end_lsn, None)
        else:
            self.advance(message.lsn)

    def take(self) -> list[Event]:
        ready, self._ready = self._ready, []
        return ready

    def _begin(self, begin: Begin) -> None:
        commit_lsn, self._changes_stored = self.offset.piece or (begin.commit_lsn, 0)
        if commit_lsn != begin.commit_lsn:
            raise ProtocolError(
                "PostgreSQL did not resume with the transaction that was partly written to the topics; "
                "reset the connector's offsets to copy the tables again"
            )
        self._transaction = begin
        self._changes_seen = 0

    def _change(self, change: Change | Truncate, size: int) -> None:
        if self._transaction is None:
            raise ProtocolError("the server sent a change outside a transaction")
        if self._described:
            described, self._described = self._described, []
            # The first change to a partition follows descriptions of its table and then of the partition.
            if isinstance(change, Change) and described[-1].oid != change.oid:
                self._track_partition(change.oid, described[-1])
        # The position within a transaction is a count of changes, because several can share an LSN.
        self._changes_seen += 1
        if self._changes_seen <= self._changes_stored:
            return
        if isinstance(change, Truncate) and self._ignore_truncate:
            self._update(change.oids, drift.after_truncate)
        elif isinstance(change, Truncate):
            self._stop_capturing(change.oids)
            self.offset = replace(self.offset, truncated=tuple({*self.offset.truncated, *change.oids}))
        elif layout := self._layout(change.oid):
            self._open += events_of(change, layout, self._transaction)
            self._open_bytes += size + _HEADER_BYTES + _TOAST_BYTES * change.new.count(UNCHANGED)
        if self._open_bytes > MAX_TRANSACTION_BYTES:
            self._release(self.offset.lsn, (self._transaction.commit_lsn, self._changes_seen))

    def _track_partition(self, table_oid: int, partition: Relation) -> None:
        layout = self._layout(table_oid)
        if layout is None:
            return
        identity = partition.columns if partition.identity is None else partition.identity
        if set(layout.key_names) <= {column.name for column in identity}:
            self._update((table_oid,), lambda each: drift.with_partition(each, partition.oid))
        else:
            self._stop_capturing((table_oid,))  # Its updates and deletions do not say which row they replace.

    def _update(self, oids: tuple[int, ...], change: Callable[[Captured], Captured]) -> None:
        self._captured = tuple(change(each) if each.table.oid in oids else each for each in self._captured)

    def _release(self, lsn: int, piece: tuple[int, int] | None) -> None:
        self._ready += self._open
        self._open, self._open_bytes = [], 0
        self.offset = replace(self.offset, lsn=lsn, piece=piece, captured=self._captured)

    def _layout(self, oid: int) -> Layout | None:
        if oid not in self._layouts:
            relation, readings = self._relations[oid]
            table = self.table(oid)
            if table and _has_key_of(relation, table):
                self._layouts[oid] = Layout(table, readings)
            else:
                self._stop_capturing((oid,))
        return self._layouts[oid]

    def _stop_capturing(self, oids: tuple[int, ...]) -> None:
        self._captured = tuple(each for each in self._captured if each.table.oid not in oids)
        self._layouts.update(dict.fromkeys(oids))


def _has_key_of(relation: Relation, table: Table) -> bool:
    key = {(column.name, column.type_oid) for column in table.key}
    if relation.identity is None:
        return key <= {(column.name, column.type_oid) for column in relation.columns}
    return key == {(column.name, column.type_oid) for column in relation.identity}
