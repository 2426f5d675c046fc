"""Reads a replicated PostgreSQL table and its topic for `streamctl connect verify`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence

import msgspec

from streamkeep.connect import Context, Record, Refused
from streamkeep.connect.connectors.postgres.catalog.tables import from_clause
from streamkeep.connect.connectors.postgres.copying.snapshot import Snapshot
from streamkeep.connect.connectors.postgres.database import Database, translated_errors
from streamkeep.connect.connectors.postgres.decoding.formats import DebeziumFormat, Format
from streamkeep.connect.connectors.postgres.decoding.pgoutput import parse_lsn
from streamkeep.connect.connectors.postgres.decoding.utf8 import is_utf8
from streamkeep.connect.connectors.postgres.offset import Offset, Table, load_offset
from streamkeep.connect.connectors.postgres.replication.slot import flushed_lsn
from streamkeep.connect.control.offsets import OffsetStore
from streamkeep.connect.settings.transforms import Transform
from streamkeep.connect.tasks.dead_letters import transform_all
from streamkeep.connect.verification.ledger import DELETED, UNREADABLE, Digest, digest
from streamkeep.connect.verification.tables import Change, ComparedTable, Offsets, Rows

_POLL_S = 0.05
_POLLS = 20
_RUNNING = "select array(select transactionid::text from pg_locks where locktype = 'transactionid')"
_NULL = msgspec.Raw(b"null")
_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class CapturedTable(ComparedTable):
    """Lets `streamctl connect verify` compare a PostgreSQL table with its topic. Each row is encoded and
    transformed just as the connector would write it, and the resulting JSON is compared with the topic's
    record.
    """

    table_is_copy = False

    def __init__(
        self,
        database: Database,
        table: Table,
        output: Format,
        transforms: Sequence[Transform],
        context: Context,
    ) -> None:
        self.name = f"{table.schema}.{table.name}"
        self.topics = [context.routed(table.topic)]
        self._database = database
        self._table = table
        self._format = output
        self._transforms = transforms
        self._store = OffsetStore(context.client, context.id)
        self._lsn: int | None = None

    async def backlog(self) -> Offset | bool | None:
        if self._lsn is None:
            with translated_errors():
                self._lsn = await flushed_lsn(self._database)
        entries = {key[1]: value for key, value in (await self._store.read()).items() if len(key) == 2}
        if not entries:
            return True
        offset = load_offset(entries)
        is_copied = any(
            each.table.topic == self._table.topic and each.copied_to is None for each in offset.captured
        )
        return None if is_copied and offset.lsn >= self._lsn else offset

    async def scan(self, ends: Offsets) -> AsyncGenerator[Rows]:
        self.offsets, database = ends, self._database
        with translated_errors():
            await self._wait_for_commits()
            # The lock comes before the snapshot, so that no rewrite can make the table look empty.
            await database.run("begin isolation level repeatable read read only")
            await database.run(f"lock {from_clause(self._table)} in access share mode")
            written_lsn = parse_lsn(await database.value("select pg_current_wal_insert_lsn()"))
            snapshot = Snapshot(database, written_lsn, 0)
            layout = await snapshot.layout(self._table)
            async for rows in snapshot.pages(layout):
                events = (snapshot.event("r", layout, row) for row in rows if is_utf8(row))
                yield self._rows(list(self._format.records(events)))
            await database.run("rollback")
            self._lsn = await self._flushed_up_to(written_lsn)

    async def changes(self, records: Sequence[Record]) -> list[Change]:
        """Return the key and a hash of the value for each record, skipping records that came from another
        table.
        """
        name, _ = signature = self._format.signature(self._table)
        return [
            Change(each.key or b"", self._digest(each.value), each)
            for each in records
            if signature in each.headers or name not in dict(each.headers)
        ]

    def _rows(self, records: Sequence[Record]) -> Rows:
        results, rejected = transform_all(self._transforms, records)
        if any(each.topic != self.topics[0] for each in results):
            raise Refused(f"{self.name} cannot be verified: a transform other than `route` changes its topic")
        rows = [(each.key or b"", self._digest(each.value)) for each in results]
        return rows + [(each.record.key or b"", digest([each.error])) for each in rejected]

    def _digest(self, value: bytes | None) -> Digest:
        """Return a hash of the row in a record value. Null fields are ignored, because records that were
        written before a column was added do not have it."""
        if value is None:
            return DELETED
        try:
            fields = _fields(value)
            if isinstance(self._format, DebeziumFormat) and "after" in fields:
                if fields["after"] == _NULL:
                    return DELETED
                fields = _fields(fields["after"])
        except msgspec.DecodeError:
            return digest([value])
        except RecursionError:
            return UNREADABLE
        present = {name: text for name, text in fields.items() if text != _NULL}
        return digest([msgspec.json.encode(present, order="sorted")])

    async def _wait_for_commits(self) -> None:
        """Wait up to a second for the running transactions to end, because a commit can reach the topic a
        moment before queries can see it."""
        running = set(await self._database.value(_RUNNING))
        for _ in range(_POLLS):
            running &= set(await self._database.value(_RUNNING))
            if not running:
                return
            await asyncio.sleep(_POLL_S)

    async def _flushed_up_to(self, lsn: int) -> int:
        """Wait up to a second for PostgreSQL to flush its WAL up to `lsn`. Return `lsn`, or the flushed
        position if that is still lower.

        The connector can replicate only flushed WAL. A second is enough for asynchronous commits, but the WAL
        of an open transaction may stay unflushed for longer.
        """
        for _ in range(_POLLS):
            if await flushed_lsn(self._database) >= lsn:
                break
            await asyncio.sleep(_POLL_S)
        return min(lsn, await flushed_lsn(self._database))
