"""Produces the PostgreSQL source's batches, by reading the replication stream and copying tables."""
# A table copy takes a snapshot, reads the stream up to the snapshot's WAL position, and then copies the
# remaining rows. All topics then show the database at that position, without a gap or an overlap.

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing
from typing import TypeAlias

from msgspec.structs import replace

from streamkeep.connect import Batch, Context, Record
from streamkeep.connect.connectors.postgres.catalog import drift
from streamkeep.connect.connectors.postgres.catalog.state import CatalogState
from streamkeep.connect.connectors.postgres.catalog.tables import define_tables
from streamkeep.connect.connectors.postgres.copying.changed_keys import find_changed_keys
from streamkeep.connect.connectors.postgres.copying.kept_rows import KeptRows
from streamkeep.connect.connectors.postgres.copying.snapshot import Snapshot, take_snapshot
from streamkeep.connect.connectors.postgres.copying.stale_keys import find_stale_keys
from streamkeep.connect.connectors.postgres.database import Server
from streamkeep.connect.connectors.postgres.decoding.events import Event
from streamkeep.connect.connectors.postgres.decoding.formats import FORMATS
from streamkeep.connect.connectors.postgres.decoding.pgoutput import (
    UNCHANGED,
    Begin,
    Relation,
    TypeName,
    decode,
)
from streamkeep.connect.connectors.postgres.decoding.utf8 import is_utf8, split_invalid
from streamkeep.connect.connectors.postgres.offset import (
    POSITION,
    Captured,
    Fingerprint,
    History,
    JsonOffset,
    Offset,
    Table,
    changed_entries,
    changed_histories,
)
from streamkeep.connect.connectors.postgres.replication import lookups
from streamkeep.connect.connectors.postgres.replication.assembler import Assembler
from streamkeep.connect.connectors.postgres.replication.slot import flushed_lsn
from streamkeep.connect.connectors.postgres.replication.stream import ReplicationStream
from streamkeep.connect.connectors.postgres.setup.installation import Installation
from streamkeep.connect.connectors.postgres.watcher import Watcher
from streamkeep.connect.control.messages import Messages
from streamkeep.connect.settings.transforms import BUILT_IN
from streamkeep_common.client_log import get_logger
from streamkeep_common.seams import Clock

_logger = get_logger(__name__)

Batches: TypeAlias = AsyncGenerator[Batch[JsonOffset], None]
Rejections: TypeAlias = Sequence[tuple[Record, str]]

CATALOG_INTERVAL_S = 10.0
IDLE_OFFSET_INTERVAL_S = 1.0
_BATCH_EVENTS = 2000
# The size of a TOASTed value is not known before it is fetched.
_BATCH_EVENTS_WITH_TOAST = 100


class OffsetTracker:
    """Tracks the last offset that the source has yielded, and the last one that has been committed."""

    def __init__(self, start: Offset, stored: Offset | None) -> None:
        self.stored_lsn = start.lsn
        """The WAL position in the last offset that was committed to the cluster. No later position may be
        confirmed to PostgreSQL, which would then discard changes that the topics may lack.
        """
        self.last_yielded = start
        self._captured = stored.captured if stored else ()
        self.histories = {each.topic: each for each in stored.histories} if stored else {}
        self._batches = 0
        self._all_stored = asyncio.Event()

    def batch(
        self, records: Sequence[Record], offset: Offset, histories: Mapping[str, History]
    ) -> Batch[JsonOffset]:
        """Return a batch of `records` that stores only the changed parts of `offset` and `histories`."""
        # Consecutive batches can have the same LSN, so they are numbered to tell which one was committed.
        entries = changed_entries(self._captured, offset)
        if histories != self.histories:
            entries |= changed_histories(self.histories, histories)
        self.histories = dict(histories)
        self.last_yielded, self._captured = offset, offset.captured
        self._batches += 1
        entries[POSITION]["batch"] = self._batches
        self._all_stored.clear()
        return Batch(records, entries)

    def stored(self, offset: JsonOffset) -> None:
        self.stored_lsn = offset[POSITION]["lsn"]
        if offset[POSITION]["batch"] == self._batches:
            self._all_stored.set()

    async def wait_until_stored(self) -> None:
        await self._all_stored.wait()


class Reader:
    """Turns the replication stream and table snapshots into batches of records with offsets."""

    def __init__(
        self,
        *,
        server: Server,
        installation: Installation,
        stream: ReplicationStream,
        progress: OffsetTracker,
        context: Context,
        clock: Clock,
    ) -> None:
        start = progress.last_yielded
        self._server = server
        self._installation = installation
        self._database = installation.database
        self._stream = stream
        self._progress = progress
        self._context = context
        self._clock = clock
        self._format = FORMATS[start.format](context.name, start.origin.database, clock)
        self._assembler = Assembler(start, ignore_truncate=installation.settings.on_truncate == "ignore")
        self._watcher = Watcher(context, start.format, start.histories)
        self._last_batch_s = -math.inf

    async def batches(self) -> Batches:
        end_lsn = await flushed_lsn(self._database) if self._context.once else math.inf
        yield self._batch([])
        async for batch in self._accept_copy_requests():
            yield batch
        while (needs_copy := await self._needs_copy()) or self._assembler.offset.lsn < end_lsn:
            async with aclosing(self._copy_tables() if needs_copy else self._follow(end_lsn)) as batches:
                async for batch in batches:
                    yield batch
        yield self._batch([])
        await self._progress.wait_until_stored()
        self._stream.confirm(self._progress.stored_lsn)

    async def _accept_copy_requests(self) -> Batches:
        """Move the requests of `streamctl connect recopy`, which restarts the task, into the offset."""
        messages = Messages(self._context.client, self._context.id)
        if not (requests := await messages.copy_requests()):
            return
        captured = self._assembler.offset.captured
        for topic in requests.keys() & self._watcher.histories.keys():
            self._watcher.update(topic, deletes_uncertain=requests[topic].deletes_uncertain)
        self._assembler.capture(self._restarted(it) if it.table.topic in requests else it for it in captured)
        yield self._batch([])
        await self._progress.wait_until_stored()
        await messages.remove_copy_requests(requests)

    def _restarted(self, captured: Captured) -> Captured:
        """Return the state from which to copy a table again while its changes are still streamed."""
        table, history = captured.table, self._watcher.histories.get(captured.table.topic)
        why = "; ".join(history.causes if history else ()) or "it was requested"
        _logger.info("%s: copying %s again: %s", self._context.name, table.label, why)
        # If every deletion was streamed, the only rows that the table lacks are those to keep.
        has_all_deletions = captured.copied_to is None or captured.keeps_old_rows
        keeps = self._installation.settings.keeps_removed_rows(is_partitioned=table.is_partitioned)
        deletes = history is not None and history.deletes_uncertain and self._keeps_partitions(table)
        return replace(captured, copied_to=(), keeps_old_rows=keeps and has_all_deletions and not deletes)

    def _keeps_partitions(self, table: Table) -> bool:
        return table.is_partitioned and self._installation.settings.on_removed_partition != "delete"

    async def _needs_copy(self) -> bool:
        catalog = await CatalogState.of(self._database, await self._installation.publish())
        return bool(await self._reconcile(catalog, is_at_stream_position=False))

    async def _reconcile(self, catalog: CatalogState, *, is_at_stream_position: bool) -> list[Table]:
        """Compare the replicated tables with PostgreSQL's catalog, and return those that need copying.

        Removed or replaced tables stop being replicated. `is_at_stream_position` means that the replication
        stream has been read up to the WAL position of `catalog`.
        """
        # While the stream is behind the catalog, its unread changes may explain a difference. The table's
        # state is then kept, and is compared again later.
        await self._observe(catalog)
        captured, complete = [], set()
        for each in catalog.still_valid(self._assembler.offset.captured):
            keeps = self._installation.settings.keeps_removed_rows(is_partitioned=each.table.is_partitioned)
            if restart := await catalog.copy_to_restart(each, keeps_rows=keeps):
                captured.append(restart if is_at_stream_position else each)
                continue
            captured.append(drift.with_fingerprint(each, catalog.fingerprints[each.table]))
            if each.copied_to is None:
                complete.add(each.table)
                await self._watcher.report(each.table)
        if (
            settings := self._installation.settings
        ).on_removed_partition is None and settings.on_truncate != "ignore":
            await self._watcher.report_kept_rows(catalog.with_kept_rows)
        self._assembler.capture(captured)
        for each in captured:
            self._database.remember_types(each.fingerprint.types if each.fingerprint else ())
        return [table for table in catalog.fingerprints if table not in complete]

    async def _observe(self, catalog: CatalogState) -> None:
        await self._watcher.observe(catalog.database, catalog.tables, self._assembler.offset)
        self._assembler.forget_truncations()
        repairs, histories = self._installation.settings.repairs_stale_copy, self._watcher.histories.values()
        if stale := {it.topic for it in histories if it.causes and repairs(is_altered=it.is_altered)}:
            self._assembler.capture(
                self._restarted(each) if each.table.topic in stale and each.copied_to != () else each
                for each in self._assembler.offset.captured
            )

    def _batch(self, records: Sequence[Record], rejected: Rejections = ()) -> Batch[JsonOffset]:
        self._last_batch_s = self._clock.monotonic()
        batch = self._progress.batch(records, self._assembler.offset, self._watcher.histories)
        batch.rejected = rejected
        return batch

    def _split_invalid(self, events: list[Event]) -> tuple[list[Event], Rejections]:
        return split_invalid(events) if self._database.may_send_invalid_text else (events, ())

    async def _follow(self, end_lsn: float) -> Batches:
        """Yield batches from the replication stream until it reaches `end_lsn`, or until the periodic check
        for schema changes is due. It stops only between transactions.
        """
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
        """Return whether it is time to commit the WAL position although there are no records to write. Such a
        commit lets PostgreSQL free the WAL that other tables produce while the replicated tables are idle.
        """
        has_moved = self._assembler.offset != self._progress.last_yielded
        has_moved = has_moved or self._watcher.histories != self._progress.histories
        return has_moved and self._clock.monotonic() - self._last_batch_s >= IDLE_OFFSET_INTERVAL_S

    async def _assemble(self, end_lsn: float) -> None:
        assembler, received = self._assembler, self._stream.received
        if assembler.offset.lsn < end_lsn:
            await self._stream.receive()
        while received and assembler.offset.lsn < end_lsn:
            data = received.popleft()
            message = decode(data)
            if isinstance(message, Relation):
                if table := assembler.table(message.oid):
                    names = [each.name for each in message.columns]
                    await self._watcher.observe_stream(self._database, table, names, assembler.xid)
                assembler.describe(message, await self._database.readings(message.columns))
            elif isinstance(message, TypeName):
                await self._database.infer_type(message)
            elif isinstance(message, Begin) and message.commit_lsn >= end_lsn:
                received.appendleft(data)
                assembler.advance(int(end_lsn))
            elif message is not None:
                assembler.add(message, len(data))

    async def _encode(self, events: list[Event], captured: Sequence[Captured]) -> Batches:
        """Convert change events to batches of records. All batches but the last are partial, so that they are
        committed in a single transaction.
        """
        has_toast = any(UNCHANGED in event.new for event in events)
        step = _BATCH_EVENTS_WITH_TOAST if has_toast else _BATCH_EVENTS
        while events:
            chunk, rejected = self._split_invalid(events[:step])
            del events[:step]
            chunk = await lookups.without_uncopied(self._database, chunk, captured)
            if has_toast:
                await lookups.fetch_unchanged(self._database, chunk)
                chunk, invalid_toast = self._split_invalid(chunk)
                rejected = [*rejected, *invalid_toast]
            records = list(self._format.records(chunk))
            yield (
                Batch(records, {}, partial=True, rejected=rejected)
                if events
                else self._batch(records, rejected)
            )
            await asyncio.sleep(0)

    async def _copy_tables(self) -> Batches:
        self._context.details["phase"] = "waiting for open transactions to end"
        async with take_snapshot(self._server) as snapshot:
            while self._assembler.offset.lsn < snapshot.lsn:
                async for batch in self._follow(snapshot.lsn):
                    batch.is_preliminary = True
                    yield batch
            await self._progress.wait_until_stored()
            tables = await define_tables(snapshot.database, self._installation.names)
            catalog = await CatalogState.of(snapshot.database, tables)
            for table in await self._reconcile(catalog, is_at_stream_position=True):
                self._context.details["phase"] = f"copying {table.schema}.{table.name}"
                await snapshot.lock(table)
                async with aclosing(self._copy(snapshot, table, catalog.fingerprints[table])) as batches:
                    async for batch in batches:
                        yield batch
        await self._progress.wait_until_stored()  # A notice is withdrawn only after its repair is committed.

    async def _copy(self, snapshot: Snapshot, table: Table, fingerprint: Fingerprint) -> Batches:
        """Bring a table's topic in line with the snapshot. First write tombstones for the rows that the table
        no longer has. Then copy the table's rows, unless the topic already has all of them."""
        others = {each.table: each for each in self._assembler.offset.captured}
        streams_all = table in others and self._has_own_keys
        copy = others.pop(table, Captured(table, (), fingerprint))
        may_be_stale = not copy.keeps_old_rows or self._watcher.histories[table.topic].shape.partitions > 1
        if may_be_stale and not self._has_streamed_on(copy):
            async with find_stale_keys(self._context, snapshot, table, self._format) as stale:
                for records in stale.stranded_deletions():
                    yield self._batch(records)
                if not copy.keeps_old_rows:
                    async for records in stale.deletions(self._kept_rows(snapshot, table)):
                        if copy.copied_to is not None or stale.may_delete_live_rows:
                            # If a transform changes keys, this may delete copied rows, so restart the copy.
                            self._assembler.capture(others.values())
                            copy = Captured(table, (), fingerprint)
                        yield self._batch(records)
                    await self._watcher.report_missing_rows(table, stale.counts)
        self._watcher.update(table.topic, is_emptied=False, deletes_uncertain=False)
        if copy.copied_to == ():
            self._watcher.begin_copy(table, snapshot.lsn)
            copy = replace(copy, streams_all=streams_all)
        if copy.copied_to is not None:
            async with aclosing(self._copy_rows(snapshot, copy, list(others.values()))) as batches:
                async for batch in batches:
                    yield batch
        self._assembler.capture([*others.values(), Captured(table, fingerprint=fingerprint)])
        yield self._batch([])

    @property
    def _has_own_keys(self) -> bool:
        return all(type(each) in BUILT_IN.values() for each in self._context.transforms)

    def _has_streamed_on(self, copy: Captured) -> bool:
        """Return whether the copy was interrupted, and the topic has all the changes since it began."""
        return copy.streams_all and bool(copy.copied_to and self._watcher.histories[copy.table.topic].copy)

    def _kept_rows(self, snapshot: Snapshot, table: Table) -> KeptRows | None:
        history = self._watcher.histories[table.topic]
        if history.is_emptied or not self._keeps_partitions(table):
            return None
        return KeptRows(snapshot.database, table, history, has_own_keys=self._has_own_keys)

    async def _copy_rows(self, snapshot: Snapshot, copy: Captured, others: Sequence[Captured]) -> Batches:
        layout = await snapshot.layout(copy.table)
        name = self._watcher.histories[copy.table.topic].copy
        async with AsyncExitStack() as stack:
            was_sent = None
            if self._has_streamed_on(copy):
                since_lsn = self._watcher.copy_lsn(copy.table)
                changed = find_changed_keys(self._context, snapshot, copy.table, self._format, since_lsn)
                was_sent = await stack.enter_async_context(changed)
            async for rows in snapshot.pages(layout, after=copy.copied_to):
                if last := next((row for row in reversed(rows) if is_utf8(layout.key_of(row))), None):
                    copy = replace(copy, copied_to=layout.key_texts(last))
                self._assembler.capture([*others, copy])
                events, rejected = self._split_invalid([snapshot.event("r", layout, row) for row in rows])
                records = self._format.records(events, copy=name)
                yield self._batch([it for it in records if not (was_sent and was_sent(it.key))], rejected)
                await snapshot.give_way(copy.table)
