"""Reads a sink's table and its topics for `streamctl connect verify`."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from itertools import islice
from typing import TypeVar

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.connect import Record, Refused, Rejected, Unavailable
from streamkeep.connect.connectors.sql.engine import rejecting_bad_rows, translated_errors
from streamkeep.connect.connectors.sql.fitting import fitted
from streamkeep.connect.connectors.sql.reading import TableReader
from streamkeep.connect.connectors.sql.rows import Entry, Run, parse, plan_runs
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.connectors.sql.writer import Writer
from streamkeep.connect.settings.transforms import Transform
from streamkeep.connect.tasks.dead_letters import transform_all
from streamkeep.connect.verification.ledger import ANY, DELETED, UNREADABLE, digest
from streamkeep.connect.verification.tables import Change, ComparedTable, Offsets, Rows
from streamkeep.consumer.consumer import Consumer
from streamkeep.offsets import confirmed_ends
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.seams.real.workers import RealWorker

T = TypeVar("T")


class UncreatedTable(ComparedTable):
    """Stands in, during `streamctl connect verify`, for a table that `auto_create` has not created yet. The
    sink creates the table when it writes the first row, so a missing table is correct as long as the topics
    hold no rows.
    """

    table_is_copy = True

    def __init__(self, name: str, topics: Sequence[str], transforms: Sequence[Transform]) -> None:
        self.name = name
        self.topics = topics
        self._transforms = transforms

    async def scan(self, ends: Offsets) -> AsyncGenerator[Rows]:
        self.offsets = ends
        yield []

    async def changes(self, records: Sequence[Record]) -> list[Change]:
        results, rejected = transform_all(self._transforms, records)
        if rejected or any(each.value is not None for each in results):
            raise Unavailable(f"the table {self.name} does not exist")
        return []


class SinkTable(ComparedTable):
    """Lets `verify` compare a sink's table with its topics. A row matches if it has the values of the last
    record for its key. Columns that the record does not set are not compared."""

    table_is_copy = True

    def __init__(
        self,
        reader: TableReader,
        topics: Sequence[str],
        *,
        settings: Settings,
        writer: Writer,
        transforms: Sequence[Transform],
        client: Client,
        thread: RealWorker,
    ) -> None:
        self.name = reader.table.name
        self.topics = topics
        if reader.has_row_security:
            self.notes = [f"Row-level security may hide rows of {self.name} from this role."]
        self._reader = reader
        self._settings = settings
        self._writer = writer
        self._transforms = transforms
        self._client = client
        self._thread = thread
        self._ids: dict[TopicPartition, tuple[str, int]] = {}
        self._initial_ends: Offsets | None = None
        """The topics' end offsets when verification began.

        The sink is expected to have written every record before these offsets.
        """

    async def backlog(self) -> Offsets | None:
        ends_at_start = await self._initial_end_offsets()
        stored = self._by_partition(await self._run(self._reader.stored_offsets))
        behind = {each: offset for each, offset in stored.items() if offset < ends_at_start[each]}
        if not behind:
            return None
        # The remaining offsets may hold only transaction markers and aborted records.
        async with Consumer(self._client, reset="earliest") as consumer:
            await consumer.assign(behind)
            async with aclosing(
                consumer.batches(until={each: ends_at_start[each] for each in behind})
            ) as batches:
                return None if await anext(batches, None) is None else behind

    async def scan(self, ends: Offsets) -> AsyncGenerator[Rows]:  # noqa: ARG002 - the table has its own offsets
        ends_at_start = await self._initial_end_offsets()
        stored = self._by_partition(await self._run(self._reader.begin_snapshot))
        self.offsets = {each: max(offset, ends_at_start[each]) for each, offset in stored.items()}
        pages, columns = self._reader.pages(), self._reader.columns
        while rows := await self._run(lambda: next(pages, None)):
            yield [(self._key(dict(zip(columns, row, strict=True))), digest(row)) for row in rows]

    async def changes(self, records: Sequence[Record]) -> list[Change]:
        results, rejected = transform_all(self._transforms, records)
        if any(self._settings.table_of(topic) != self.name for topic in {each.topic for each in results}):
            raise Refused(f"{self.name} cannot be verified: a transform other than `route` chooses the table")
        changes = await self._run(
            lambda: self._changes(results) + [self._unwritable(each.record) for each in rejected]
        )
        return sorted(changes, key=lambda each: each.record.offset or 0) if rejected else changes

    def _changes(self, records: Sequence[Record]) -> list[Change]:
        """Return the key and hash of the table row that each record should produce. A record that the sink
        would reject gets a hash that matches no row, so that it is reported as a difference."""
        try:
            return self._convert(
                records, [parse(index, each, self._settings) for index, each in enumerate(records)]
            )
        except Rejected:
            if len(records) == 1:
                return [self._unwritable(records[0])]
        half = len(records) // 2
        return self._changes(records[:half]) + self._changes(records[half:])

    def _convert(self, records: Sequence[Record], entries: Sequence[Entry]) -> list[Change]:
        """Return each record's row key and hash, after the database has converted its values. Rows with the
        same columns are converted in one query."""
        table, adds = self._reader.table, self._settings.auto_create
        entries = self._writer.with_member_names(table, entries, records)
        entries = [fitted(table, each, records[each.position], adds_columns=adds) for each in entries]
        runs = plan_runs(table, entries, self._settings)
        by_columns: dict[tuple[str, ...], list[tuple[object, ...]]] = {}
        for run in runs:
            by_columns.setdefault(run.columns, []).extend(run.rows)
        with rejecting_bad_rows():
            converted = {
                columns: iter(self._reader.converted(Run(False, columns, rows)))
                for columns, rows in by_columns.items()
            }
        changes: list[Change] = []
        for run in runs:
            for row in islice(converted[run.columns], len(run.rows)):
                values = dict(zip(run.columns, row, strict=True))
                fields = [values.get(name, ANY) for name in self._reader.columns]
                row_digest = DELETED if run.is_delete else digest(fields)
                changes.append(Change(self._key(values), row_digest, records[len(changes)]))
        return changes

    def _unwritable(self, record: Record) -> Change:
        """Return the `Change` that stands for a record that the sink would reject. Its hash matches no row,
        so `verify` reports the record as a difference. Its key is the row's key if that can be determined,
        and otherwise names the record's partition and offset.
        """
        try:
            (change,) = self._convert([record], [Entry(0, record.key, None)])
        except Rejected:
            name = f"(offset {record.offset} of {record.topic}-{record.partition})"
            return Change(name.encode(), UNREADABLE, record)
        return change._replace(digest=UNREADABLE)

    def _key(self, values: Mapping[str, object]) -> bytes:
        names = self._reader.table.key
        if len(names) == 1:
            return str(values[names[0]]).encode()
        return json.dumps({name: values[name] for name in names}, ensure_ascii=False, default=str).encode()

    async def _initial_end_offsets(self) -> Offsets:
        if self._initial_ends is None:
            for topic in await ClusterAdmin(self._client).describe_topics(self.topics):
                for each in topic.partitions:
                    self._ids[TopicPartition(topic.name, each.partition)] = (
                        (topic.mirror.origin_id or topic.topic_id).hex(),
                        each.partition,
                    )
            self._initial_ends = await confirmed_ends(self._client, self._ids)
        return self._initial_ends

    def _by_partition(self, stored: Mapping[tuple[str, int], int]) -> Offsets:
        return {each: stored.get(key, 0) for each, key in self._ids.items()}

    async def _run(self, work: Callable[[], T]) -> T:
        with translated_errors():
            return await self._thread.run(work)
