"""Alternates between following the stream and copying tables.

Every copy, whether first, interrupted or repeated, takes the same steps: take a snapshot, follow the stream
up to the snapshot's position for the rows that are captured already, and copy all other rows from the
snapshot. All topics then show the database at that position, so there is neither a gap nor an overlap.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import TypeAlias

from streamkeep.connect import Batch, Context, Record
from streamkeep.connect.connectors.postgres import lookups
from streamkeep.connect.connectors.postgres.assembler import Assembler
from streamkeep.connect.connectors.postgres.catalog import describe_tables
from streamkeep.connect.connectors.postgres.database import Server
from streamkeep.connect.connectors.postgres.events import Event
from streamkeep.connect.connectors.postgres.formats import FORMATS
from streamkeep.connect.connectors.postgres.installation import Installation
from streamkeep.connect.connectors.postgres.offset import Captured, JsonOffset, Table
from streamkeep.connect.connectors.postgres.pgoutput import UNCHANGED, Begin, Relation, decode
from streamkeep.connect.connectors.postgres.progress import Progress
from streamkeep.connect.connectors.postgres.slot import flushed_lsn
from streamkeep.connect.connectors.postgres.snapshot import Snapshot, take_snapshot
from streamkeep.connect.connectors.postgres.stream import ReplicationStream
from streamkeep.connect.connectors.postgres.sweep import sweep
from streamkeep_common.seams import Clock

Batches: TypeAlias = AsyncGenerator[Batch[JsonOffset], None]

CATALOG_INTERVAL_S = 10.0
IDLE_OFFSET_INTERVAL_S = 1.0
_BATCH_EVENTS = 2000
# The size of a TOASTed value is not known before it is fetched.
_BATCH_EVENTS_WITH_TOAST = 100


class Reader:
    def __init__(
        self,
        *,
        server: Server,
        installation: Installation,
        stream: ReplicationStream,
        progress: Progress,
        context: Context,
        clock: Clock,
    ) -> None:
        start = progress.handed_out
        self._server = server
        self._installation = installation
        self._database = installation.database
        self._stream = stream
        self._progress = progress
        self._context = context
        self._clock = clock
        self._format = FORMATS[start.format](context.name, start.origin.database, clock)
        self._assembler = Assembler(start, ignore_truncate=installation.settings.on_truncate == "ignore")
        self._last_batch_s = -math.inf

    async def batches(self) -> Batches:
        end_lsn = await flushed_lsn(self._database) if self._context.once else math.inf
        yield self._batch([])
        while (
            uncopied := self._reconcile(await self._installation.publish())
        ) or self._assembler.offset.lsn < end_lsn:
            async with aclosing(self._copy_tables() if uncopied else self._follow(end_lsn)) as batches:
                async for batch in batches:
                    yield batch
        yield self._batch([])
        await self._progress.wait_until_stored()
        self._stream.confirm(self._progress.stored_lsn)

    def _reconcile(self, tables: Sequence[Table]) -> list[Table]:
        """Stop capturing tables that were removed or replaced, and return those that need copying."""
        wanted = set(tables)
        self._assembler.capture(each for each in self._assembler.offset.captured if each.table in wanted)
        copied = {each.table for each in self._assembler.offset.captured if each.copied_to is None}
        return [table for table in tables if table not in copied]

    def _batch(self, records: Sequence[Record]) -> Batch[JsonOffset]:
        self._last_batch_s = self._clock.monotonic()
        return self._progress.batch(records, self._assembler.offset)

    async def _follow(self, end_lsn: float) -> Batches:
        """Returns between two transactions: at `end_lsn`, or when the tables should be looked up again."""
        self._context.details["phase"] = "streaming"
        captured = self._assembler.offset.captured
        deadline_s = self._clock.monotonic() + CATALOG_INTERVAL_S
        while self._assembler.offset.lsn < end_lsn:
            if self._clock.monotonic() > deadline_s or self._assembler.offset.captured != captured:
                end_lsn = self._assembler.offset.lsn + int(self._assembler.in_transaction)
            await self._assemble(end_lsn)
            if events := self._assembler.take():
                async for batch in self._encode(events, captured):
                    yield batch
            elif self._is_idle_offset_due():
                yield self._batch([])

    def _is_idle_offset_due(self) -> bool:
        """Storing and then confirming a position without records frees the WAL of other tables."""
        has_moved = self._assembler.offset != self._progress.handed_out
        return has_moved and self._clock.monotonic() - self._last_batch_s >= IDLE_OFFSET_INTERVAL_S

    async def _assemble(self, end_lsn: float) -> None:
        assembler, received = self._assembler, self._stream.received
        if assembler.offset.lsn < end_lsn:
            await self._stream.receive()
        while received and assembler.offset.lsn < end_lsn:
            data = received.popleft()
            message = decode(data)
            if isinstance(message, Relation):
                assembler.describe(message, await self._database.converters(message.columns))
            elif isinstance(message, Begin) and message.commit_lsn >= end_lsn:
                received.appendleft(data)
                assembler.advance(int(end_lsn))
            elif message is not None:
                assembler.add(message, len(data))

    async def _encode(self, events: list[Event], captured: Sequence[Captured]) -> Batches:
        """All events go into one transaction of the topics."""
        has_toast = any(UNCHANGED in event.new for event in events)
        step = _BATCH_EVENTS_WITH_TOAST if has_toast else _BATCH_EVENTS
        while events:
            chunk = await lookups.without_uncopied(self._database, events[:step], captured)
            del events[:step]
            if has_toast:
                await lookups.fetch_unchanged(self._database, chunk)
            records = list(self._format.records(chunk))
            yield Batch(records, {}, partial=True) if events else self._batch(records)
            await asyncio.sleep(0)

    async def _copy_tables(self) -> Batches:
        self._context.details["phase"] = "waiting for open transactions to end"
        async with take_snapshot(self._server) as snapshot:
            while self._assembler.offset.lsn < snapshot.lsn:
                async for batch in self._follow(snapshot.lsn):
                    yield batch
            await self._progress.wait_until_stored()
            for table in self._reconcile(await describe_tables(snapshot.database, self._installation.names)):
                self._context.details["phase"] = f"copying {table.schema}.{table.name}"
                await snapshot.lock(table)
                others = [each for each in self._assembler.offset.captured if each.table != table]
                async with aclosing(sweep(self._context, snapshot, table, self._format)) as deletions:
                    async for records in deletions:
                        # If a transform changes keys, these hit copied rows, so the copy has to begin again.
                        self._assembler.capture(others)
                        yield self._batch(records)
                async for batch in self._copy(snapshot, table):
                    yield batch

    async def _copy(self, snapshot: Snapshot, table: Table) -> Batches:
        others = {each.table: each for each in self._assembler.offset.captured}
        begun = others.pop(table, None)
        layout = await snapshot.layout(table)
        async for rows in snapshot.pages(layout, after=begun.copied_to if begun else None):
            self._assembler.capture([*others.values(), Captured(table, layout.key_texts(rows[-1]))])
            yield self._batch(list(self._format.records(snapshot.event("r", layout, row) for row in rows)))
        self._assembler.capture([*others.values(), Captured(table)])
        yield self._batch([])
