"""Compares each table of a connector with its topics, even while both are being written to.

The table is read in one snapshot, and the topics are read up to the offsets that correspond to that snapshot.
A key is reported as a difference if its row does not match its last record. Keys that have records after
those offsets are still changing, and are never reported as differences.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing, closing
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import NamedTuple

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.connect.control.log import ControlLog
from streamkeep.connect.control.operations import live_workers, task_views
from streamkeep.connect.errors import Refused, Unavailable
from streamkeep.connect.records import Record, size_of
from streamkeep.connect.schemas import SchemaDecoder, schema_decoder
from streamkeep.connect.settings.fields import FieldRules
from streamkeep.connect.settings.transforms import Transform
from streamkeep.connect.tasks.runtime import Runtime
from streamkeep.connect.tasks.sink_consumer import records_of
from streamkeep.connect.verification.ledger import Kind, Ledger
from streamkeep.connect.verification.tables import Change, ComparedTable, Offsets, Verifiable
from streamkeep.consumer.consumer import Consumer
from streamkeep.offsets import confirmed_ends
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import UnknownTopicError
from streamkeep_common.limits import MIB

STALL_S = 60.0
_POLL_S = 0.2
_PAGE_RECORDS = 2000
_PAGE_BYTES = 4 * MIB
_WORKING_STATES = ("starting", "running", "stalled")


class Difference(NamedTuple):
    kind: Kind
    key: bytes


@dataclass
class Result:
    """The result of comparing one table with its topics. A key is "missing" if only the connector's input has
    it, "extra" if only the connector's output has it, and "stale" if the two have different values."""

    table: str
    topics: Sequence[str]
    rows: int = 0
    counts: dict[Kind, int] = field(default_factory=lambda: {"missing": 0, "stale": 0, "extra": 0})
    differences: list[Difference] = field(default_factory=list)
    """The first differences, up to the comparison's `limit`."""
    unsettled: int = 0
    """The number of keys that could not be compared because they changed during the comparison."""
    notes: list[str] = field(default_factory=list)
    """Notes for the user about anything that may explain the differences."""
    notice: str = ""
    """What the user must know even if there are none."""


class Comparison:
    """Compares a connector's tables with their topics. At most `limit` differences are listed for each table.

    `on_progress` is called with the table's name, the current activity, and the number of rows or records
    that the activity has processed.
    """

    def __init__(
        self, log: ControlLog, runtime: Runtime, *, limit: int, on_progress: Callable[[str, str, int], None]
    ) -> None:
        self._log = log
        self._client = log.client
        self._runtime = runtime
        self._limit = limit
        self._on_progress = on_progress

    async def run(self) -> list[Result]:
        factory = self._runtime.factory()
        connector = factory.create(self._runtime.context())
        if not isinstance(connector, Verifiable):
            raise Refused(
                f"verify supports the postgres and sql connectors, not {self._runtime.definition.connector}"
            )
        topics = await self._sink_topics()
        decoder = schema_decoder(connector, self._runtime.context(), FieldRules(factory.transforms).hidden)
        transforms: list[Transform] = [decoder, *factory.transforms] if decoder else factory.transforms
        async with aclosing(connector.compared_tables(topics, transforms)) as tables:
            return [await self._compare(table, decoder) async for table in tables]

    async def _sink_topics(self) -> list[str]:
        definition = self._runtime.definition
        topics = set(definition.topics)
        if definition.topic_pattern:
            listed = await ClusterAdmin(self._client).list_topics(
                pattern=definition.topic_pattern, internal=False
            )
            topics |= {each.name for each in listed} - {definition.dead_letters}
        return sorted(topics)

    async def _compare(self, table: ComparedTable, decoder: SchemaDecoder | None) -> Result:
        result = Result(table.name, table.topics, notes=list(table.notes))
        with closing(Ledger()) as ledger:
            await self._catch_up(table)
            async with aclosing(table.scan(await _end_offsets(self._client, table.topics))) as pages:
                async for rows in pages:
                    ledger.add_rows(rows)
                    result.rows += len(rows)
                    self._on_progress(table.name, "reading the table", result.rows)
            if not await self._catch_up(table):
                result.notes.append("The connector is not running, so it has not copied recent changes.")
            result.notes += await self._read_topics(table, ledger, decoder)
            if older := ledger.count_older_forms():
                result.notice = (
                    f"{older:,} of the rows of {table.name} match their records, but lack the names or "
                    "defaults of the newest schema. To write them again, stop the connector and run: "
                    f"streamctl connect offsets {self._runtime.definition.name} --reset"
                )
            for mismatch in ledger.mismatches():
                if not mismatch.is_settled:
                    result.unsettled += 1
                    continue
                kind = mismatch.kind(table_is_copy=table.table_is_copy)
                result.counts[kind] += 1
                if len(result.differences) < self._limit:
                    result.differences.append(Difference(kind, mismatch.key))
        return result

    async def _catch_up(self, table: ComparedTable) -> bool:
        """Wait until the connector has caught up on this table. Return False if it is behind and is not
        running.
        """
        clock, previous, deadline_s = self._client.clock, None, 0.0
        while (backlog := await table.backlog()) is not None:
            if not await self._is_running():
                return False
            if backlog != previous:
                previous, deadline_s = backlog, clock.monotonic() + STALL_S
            elif clock.monotonic() > deadline_s:
                name = self._runtime.definition.name
                raise Unavailable(
                    f"the connector is behind and made no progress for {STALL_S:.0f} s; "
                    f"see streamctl connect status {name}"
                )
            self._on_progress(table.name, "waiting for the connector to catch up", 0)
            await clock.sleep(_POLL_S)
        return True

    async def _is_running(self) -> bool:
        await self._log.catch_up()
        entry = self._log.state.entry(self._runtime.definition.name)
        views = task_views(self._log, entry, await live_workers(self._log)) if entry else []
        return any(each.status.state in _WORKING_STATES for each in views)

    async def _read_topics(
        self, table: ComparedTable, ledger: Ledger, decoder: SchemaDecoder | None
    ) -> list[str]:
        """Read the topics that `table` is compared with, and add each record's key and hash to `ledger`, the
        comparison's working database. Return a note for each topic whose oldest records have been deleted."""
        ends, count = await _end_offsets(self._client, table.topics), 0
        if not ends:
            return []
        async with Consumer(self._client, reset="earliest") as consumer:
            await consumer.assign(dict.fromkeys(ends, "earliest"))
            async with aclosing(_pages(self._client, consumer, ends)) as pages:
                async for page in pages:
                    for partition, records in page.items():
                        changes = await table.changes(records)
                        if decoder is not None:
                            changes = await _with_older_forms(changes, records, table, ledger, decoder)
                        _add_to_ledger(ledger, partition, changes, table.offsets)
                        count += len(records)
                    self._on_progress(table.name, "reading the topics", count)
            starts = await consumer.beginning_offsets(list(ends))
        trimmed = sorted({each.topic for each, start in starts.items() if start})
        return [f"The oldest records of {topic} were deleted, and are not compared." for topic in trimmed]


async def _pages(
    client: Client, consumer: Consumer, ends: Offsets
) -> AsyncGenerator[dict[TopicPartition, list[Record]]]:
    """Yield the topics' records in pages, grouped by partition, reading at least up to the offsets `ends`."""
    # Compaction may replace an unread record by one beyond `ends`, so a second pass reads to the new end.
    page: dict[TopicPartition, list[Record]] = {}
    count = size = 0
    for _ in range(2):
        async with aclosing(consumer.batches(until=ends)) as batches:
            async for batch in batches:
                records = records_of(batch)
                page.setdefault(batch.topic_partition, []).extend(records)
                count, size = count + len(records), size + size_of(records)
                if count >= _PAGE_RECORDS or size >= _PAGE_BYTES:
                    yield page
                    page, count, size = {}, 0, 0
        ends = await confirmed_ends(client, ends)
    yield page


async def _with_older_forms(
    changes: Sequence[Change],
    records: Sequence[Record],
    table: ComparedTable,
    ledger: Ledger,
    decoder: SchemaDecoder,
) -> list[Change]:
    """Replace the changes of the records that the sink has written before their schema got a newer version.
    Their rows match them only as the version that was then the newest has them.
    """

    def unmatched(candidates: Sequence[Change]) -> set[int | None]:
        return {record.offset for key, digest, record in candidates if not ledger.has_row(key, digest)}

    offsets = unmatched(changes)
    forms = [decoder.older_forms(each) for each in records if each.offset in offsets]
    older: list[Change] = []
    for attempt in zip_longest(*forms):
        tried = await table.changes([each for each in attempt if each and each.offset in offsets])
        matched = {each.record.offset for each in tried} - unmatched(tried)
        older += [each for each in tried if each.record.offset in matched]
        offsets -= matched
    ledger.add_older_forms((key, digest) for key, digest, _ in older)
    replaced = {each.record.offset for each in older}
    kept = [each for each in changes if each.record.offset not in replaced]
    return sorted([*kept, *older], key=lambda each: each.record.offset or 0)


def _add_to_ledger(
    ledger: Ledger, partition: TopicPartition, changes: Sequence[Change], offsets: Offsets
) -> None:
    end, name = offsets.get(partition, 0), str(partition)
    ledger.add_records(
        (key, digest, name, record.timestamp_ms or 0)
        for key, digest, record in changes
        if (record.offset or 0) < end
    )
    ledger.add_later_records((key, digest) for key, digest, record in changes if (record.offset or 0) >= end)


async def _end_offsets(client: Client, topics: Sequence[str]) -> Offsets:
    """Return the end offsets of the topics' partitions, skipping topics that do not exist."""
    partitions = []
    async with Consumer(client) as consumer:
        for topic in topics:
            try:
                partitions += await consumer.partitions_for(topic)
            except UnknownTopicError:
                continue
    return await confirmed_ends(client, partitions)
