"""Finds the newest records of a topic that match a filter, and follows a topic as records arrive."""

from __future__ import annotations

import asyncio
import heapq
import re
from collections import deque
from collections.abc import AsyncGenerator, Iterable, Mapping, Sequence
from contextlib import aclosing
from itertools import islice

from msgspec import Struct

from streamctl.cluster import Cluster
from streamctl.console.records.text import preview
from streamctl.contexts.schema_registry import json_views
from streamctl.errors import CommandError, ExitCode
from streamctl.formats.matching import Matcher
from streamctl.selection.offset_grammar import Kind, Position, parse_offsets
from streamctl.selection.partition_offsets import PartitionOffsets, find_offsets
from streamctl.stalls import next_batch
from streamctl.text import id_list
from streamkeep import ConsumedBatch, Consumer, TopicPartition

PAGE_RECORDS = 50
UPDATE_INTERVAL_S = 0.5
TAIL_RECORDS_PER_S = 50
FETCH_BUFFER_BYTES = 4 << 20
_STALL_TIMEOUT_S = 10.0
_GROWTH = 8


class Query(Struct, frozen=True):
    """A search for records in the web console.

    `offsets` is a range in the syntax of `consume -O`. `key`, `value` and `header` are regular expressions.
    `before` selects a later page of results: in each partition, only records below its offset are searched.
    """

    topic: str
    partition: int | None = None
    offsets: str = ""
    key: str = ""
    value: str = ""
    header: str = ""
    before: dict[int, int] | None = None
    follow: bool = False
    registry: dict[str, str] = {}
    """The options of the schema registry through which records are decoded, if there is one."""

    @property
    def is_search(self) -> bool:
        return bool(self.key or self.value or self.header)


class Row(Struct, frozen=True):
    """A record, formatted as one row of the console's list of records."""

    partition: int
    offset: int
    timestamp_ms: int
    key: str | None
    value: str | None


class Found(Struct):
    """The results of a record search so far.

    `rows` are the newest matches or, in a live view, those that have just arrived. `total` is the number of
    offsets in the searched range. `older` is the `Query.before` for the next page, if there is one. `skipped`
    counts matches that arrived too fast to be shown.
    """

    rows: list[Row]
    examined: int = 0
    total: int = 0
    skipped: int = 0
    is_done: bool = False
    older: dict[int, int] | None = None
    notes: list[str] = []


def run(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    """Run a record query in this process, and yield its results so far at intervals.

    A query with a regular expression could block the process forever, so run those with `search.run_isolated`
    instead.
    """
    return (_follow if query.follow else _scan)(cluster, query)


def _matcher(query: Query) -> Matcher:
    def compiled(name: str, text: str) -> re.Pattern[bytes] | None:
        try:
            return re.compile(text.encode()) if text else None
        except (re.error, OverflowError, RecursionError) as error:
            raise CommandError(
                f"the {name} filter is not a regular expression: {error}", ExitCode.USAGE
            ) from None

    return Matcher(
        compiled("key", query.key), compiled("value", query.value), compiled("header", query.header)
    )


def _rows(batch: ConsumedBatch, indexes: Iterable[int]) -> list[Row]:
    return [
        Row(
            batch.partition,
            batch.offsets[index],
            batch.timestamps_ms[index],
            None if batch.keys is None else preview(batch.keys[index]),
            preview(batch.values[index]),
        )
        for index in indexes
    ]


async def _partitions(cluster: Cluster, query: Query) -> tuple[list[TopicPartition], list[str]]:
    """Return the partitions to read, and a note about those that have no leader."""
    infos = (await cluster.topic(query.topic)).partitions
    wanted = [each for each in infos if query.partition in (None, each.partition)]
    if not wanted:
        message = f"topic '{query.topic}' has no partition {query.partition}: it has 0 to {len(infos) - 1}"
        raise CommandError(message, ExitCode.NOT_FOUND)
    offline = id_list(each.partition for each in wanted if not each.leader)
    notes = [f"these partitions have no leader, so their records are missing: {offline}"] if offline else []
    return [TopicPartition(query.topic, each.partition) for each in wanted if each.leader], notes


async def _spans(cluster: Cluster, query: Query, partitions: Sequence[TopicPartition]) -> dict[int, range]:
    """Return the offsets to read in each partition."""

    async def resolved(position: Position) -> dict[int, int]:
        offsets = {}
        for name, found in (
            await find_offsets(cluster, partitions, position, isolation="read_committed")
        ).items():
            if not isinstance(found, PartitionOffsets):
                raise found
            offsets[name.partition] = min(max(found.resolve(position), found.earliest), found.latest)
        return offsets

    wanted = parse_offsets(query.offsets or "start", now_ms=cluster.client.clock.now_ms())
    starts, stops = await asyncio.gather(resolved(wanted.start), resolved(wanted.stop or Position(Kind.END)))
    before = stops if query.before is None else query.before
    return {each: range(start, min(stops[each], before.get(each, 0))) for each, start in starts.items()}


class _BackwardScan:
    """Finds the newest matching records by reading each partition backward, in ever larger offset ranges.

    A partition is read no further once it has more matches than fit on a page.
    """

    def __init__(self, spans: Mapping[int, range]) -> None:
        self._spans = spans
        self._unread = dict(spans)
        self._length = PAGE_RECORDS + 1
        self._matches: dict[int, list[Row]] = {each: [] for each in spans}
        self.examined = 0

    def next_windows(self) -> dict[int, range]:
        """Return the offsets to read next in each partition, or nothing if the scan is complete."""
        windows = {
            each: unread[-self._length :]
            for each, unread in self._unread.items()
            if unread and len(self._matches[each]) <= PAGE_RECORDS
        }
        self._unread |= {each: self._unread[each][: -self._length] for each in windows}
        self._length *= _GROWTH
        return windows

    def add(self, batch: ConsumedBatch, indexes: Sequence[int]) -> None:
        self.examined += len(batch)
        rows = [*self._matches[batch.partition], *_rows(batch, indexes[-PAGE_RECORDS - 1 :])]
        self._matches[batch.partition] = heapq.nlargest(PAGE_RECORDS + 1, rows, key=lambda row: row.offset)

    def found(self, notes: list[str], *, is_done: bool = False) -> Found:
        """Return a page of the records that have matched so far, newest first. `notes` are shown with it."""
        # Merging keeps each partition's offset order, so that paging never skips a record.
        merged = heapq.merge(*self._matches.values(), key=lambda row: row.timestamp_ms, reverse=True)
        rows = list(islice(merged, PAGE_RECORDS))
        older = {each: span.stop for each, span in self._spans.items()} | {
            row.partition: row.offset for row in rows
        }
        has_older = is_done and next(iter(merged), None) is not None
        total = sum(map(len, self._spans.values()))
        return Found(
            rows, self.examined, total, is_done=is_done, older=older if has_older else None, notes=notes
        )


def _consumer(cluster: Cluster, query: Query, *, idle_timeout_ms: int | None = None) -> Consumer:
    return Consumer(
        cluster.client,
        reset="earliest",
        fetch_buffer_bytes=FETCH_BUFFER_BYTES,
        idle_timeout_ms=idle_timeout_ms,
        **json_views(query.registry),
    )


async def _scan(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    matcher, clock = _matcher(query), cluster.client.clock
    partitions, notes = await _partitions(cluster, query)
    scan, updated_s = _BackwardScan(await _spans(cluster, query, partitions)), clock.monotonic()
    async with _consumer(cluster, query) as consumer:
        while windows := scan.next_windows():
            await consumer.assign({(query.topic, each): window.start for each, window in windows.items()})
            stops = {TopicPartition(query.topic, each): window.stop for each, window in windows.items()}
            async with aclosing(consumer.batches(until=stops)) as batches:
                while (batch := await next_batch(consumer, batches, _STALL_TIMEOUT_S)) is not None:
                    scan.add(batch, matcher.indexes(batch))
                    if clock.monotonic() - updated_s >= UPDATE_INTERVAL_S:
                        yield scan.found(notes)
                        updated_s = clock.monotonic()
    yield scan.found(notes, is_done=True)


async def _follow(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    """Tail the topic, and at fixed intervals yield the matching records that have arrived, if any."""
    matcher, clock = _matcher(query), cluster.client.clock
    partitions, notes = await _partitions(cluster, query)
    examined = skipped = shown = 0
    idle_ms = round(UPDATE_INTERVAL_S * 1_000)
    async with _consumer(cluster, query, idle_timeout_ms=idle_ms) as consumer:
        await consumer.assign(await consumer.end_offsets(partitions))
        yield Found([], notes=notes)
        while True:
            # This update and the previous one span a second, so they share the per-second limit.
            rows: deque[Row] = deque(maxlen=TAIL_RECORDS_PER_S - shown)
            due_s = clock.monotonic() + UPDATE_INTERVAL_S
            while clock.monotonic() < due_s:
                for batch in await consumer.next_batches():
                    indexes = matcher.indexes(batch)
                    examined, skipped = examined + len(batch), skipped + len(indexes)
                    rows += _rows(batch, indexes[-TAIL_RECORDS_PER_S:])
            skipped, shown = skipped - len(rows), len(rows)
            newest_first = sorted(rows, key=lambda row: (row.timestamp_ms, row.offset), reverse=True)
            yield Found(newest_first, examined, skipped=skipped, notes=notes)
