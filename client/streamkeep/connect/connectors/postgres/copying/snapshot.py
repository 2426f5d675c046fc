"""Reads PostgreSQL tables from a consistent snapshot at a known WAL position."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from psycopg import sql

from streamkeep.connect import Unavailable
from streamkeep.connect.connectors.postgres.catalog.key_order import KeyOrder
from streamkeep.connect.connectors.postgres.catalog.tables import from_clause
from streamkeep.connect.connectors.postgres.database import Database, Server
from streamkeep.connect.connectors.postgres.decoding.events import Event, Layout
from streamkeep.connect.connectors.postgres.decoding.formats import SNAPSHOT_XID
from streamkeep.connect.connectors.postgres.decoding.pgoutput import Begin, Column, Row, parse_lsn
from streamkeep.connect.connectors.postgres.offset import Table
from streamkeep.connect.connectors.postgres.settings import quote_all
from streamkeep_common.limits import MIB

_FIRST_PAGE_ROWS = 16
_MAX_PAGE_ROWS = 2000
_PAGE_BYTES = 4 * MIB
# Generated columns are left out unless the replication stream includes them.
_COLUMNS = """
select attname, atttypid, atttypmod from pg_attribute
where attrelid = $1 and attnum > 0 and not attisdropped and (attgenerated = '' or attgenerated = 's' and $2)
order by attnum
"""
# Compares pg_class as of the snapshot with to_regclass and pg_relation_filenode, which see the current state.
_REWRITTEN = """
select $1::oid <> to_regclass(format('%I.%I', $2::text, $3::text))::oid or exists (
    select from pg_class where (oid = $1::oid or oid in (select relid from pg_partition_tree($1::oid)))
    and relfilenode <> pg_relation_filenode(oid)
)
"""
_IS_BLOCKING = """
select exists (
    select from pg_locks
    where locktype = 'relation' and not granted and pg_backend_pid() = any(pg_blocking_pids(pid))
)
"""


class Snapshot:
    """A read-only view of the database that sees exactly the transactions that committed before `lsn`."""

    def __init__(self, database: Database, lsn: int, taken_ms: int) -> None:
        self.database = database
        self.lsn = lsn
        self._transaction = Begin(lsn, taken_ms, SNAPSHOT_XID)

    def event(self, op: str, layout: Layout, row: Row) -> Event:
        return Event(op, layout, self._transaction, self.lsn, [], row)

    async def lock(self, table: Table) -> None:
        """Lock `table` against DDL, and release the lock that the previous call took. Raises Unavailable if
        the table was rewritten after the snapshot was taken.
        """
        await self.database.run(f"rollback to unlocked; lock {from_clause(table)} in access share mode")
        # TRUNCATE and a rewriting ALTER TABLE make a table look empty to older snapshots.
        if await self.database.value(_REWRITTEN, table.oid, table.schema, table.name):
            raise Unavailable(f"the table {table.name} was rewritten before it was copied")

    async def give_way(self, table: Table) -> None:
        """Raise Unavailable, which releases the lock, if a statement waits for it. The copy resumes later.

        One migration starts a copy, and the next would wait for it, with the application's queries behind it.
        """
        if await self.database.value(_IS_BLOCKING):
            raise Unavailable(f"the copy of {table.label} gives way to a statement that alters the table")

    async def layout(self, table: Table) -> Layout:
        rows = await self.database.rows(_COLUMNS, table.oid, table.has_generated_columns)
        columns = [Column(*row) for row in rows]
        return Layout(table, await self.database.readings(columns))

    async def key_layout(self, table: Table, extra: Sequence[Column] = ()) -> Layout:
        columns = [*(Column(column.name, column.type_oid) for column in table.key), *extra]
        return Layout(table, await self.database.readings(columns))

    async def pages(self, layout: Layout, after: Sequence[str] | None = None) -> AsyncIterator[list[Row]]:
        """Yield the table's rows in pages, in key order. To resume an interrupted copy, pass the last key
        that was copied as `after`.
        """
        table, columns = layout.table, quote_all(layout.names)
        order = await KeyOrder.of(self.database, table)
        condition = order.after(order.columns, after) if after else "true"
        key = ", ".join(order.columns)
        query = f"select {columns} from {from_clause(table)} t where {condition} order by {key}"
        await self.database.run(f"declare pages no scroll cursor for {query}")
        count = _FIRST_PAGE_ROWS
        while rows := (await self.database.texts(f"fetch {count} from pages"))[1]:
            yield rows
            size = sum(len(text) for row in rows for text in row if isinstance(text, bytes))
            count = min(_MAX_PAGE_ROWS, count * 4, count * _PAGE_BYTES // (size + 1) + 1)
        await self.database.run("close pages")


@asynccontextmanager
async def take_snapshot(server: Server) -> AsyncIterator[Snapshot]:
    """Open a snapshot of the database at a known WAL position."""
    # Only creating a replication slot gives such a snapshot, so a temporary slot exports it.
    async with server.connect() as database:
        async with server.connect(replication="database") as exporter:
            name = f"streamkeep_snapshot_{exporter.connection.info.backend_pid}"
            slot = await exporter.row(
                f"CREATE_REPLICATION_SLOT {name} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"
            )
            await database.run("begin isolation level repeatable read read only")
            await database.run(
                f"set transaction snapshot {sql.quote(slot.snapshot_name)}; savepoint unlocked"
            )
        taken_ms = await database.value("select (extract(epoch from now()) * 1000)::int8")
        yield Snapshot(database, parse_lsn(slot.consistent_point), taken_ms)
