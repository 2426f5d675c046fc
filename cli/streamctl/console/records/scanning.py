"""Finds the newest records of a topic that match a filter, and follows a topic as records arrive."""

from __future__ import annotations

import asyncio
import heapq
import itertools
import re
from collections import deque
from collections.abc import AsyncGenerator, Iterable, Mapping, Sequence
from contextlib import aclosing
from itertools import islice

from msgspec import Struct

from streamctl.cluster import Cluster
from streamctl.console.codecs import AUTO
from streamctl.console.records import exports
from streamctl.console.records.decoding import Decoder
from streamctl.console.records.field_filter import FieldCondition
from streamctl.console.records.text import pattern_of, preview
from streamctl.errors import CommandError, ExitCode
from streamctl.formats.format_string import Columns
from streamctl.formats.matching import Matcher, Picked, pick
from streamctl.formats.text_search import TextPattern
from streamctl.selection.offset_grammar import Kind, Position, parse_offsets
from streamctl.selection.partition_offsets import PartitionOffsets, find_offsets, known_offsets
from streamctl.stalls import next_batch
from streamctl.text import counted, id_list
from streamkeep import ConsumedBatch, Consumer, Record, TopicPartition

PAGE_RECORDS = 50
UPDATE_INTERVAL_S = 0.5
TAIL_RECORDS_PER_S = 50
FETCH_BUFFER_BYTES = 4 << 20
_STALL_TIMEOUT_S = 10.0
_GROWTH = 8
_UPDATES_PER_CHECK = 10
_SAMPLE_PARTITIONS, _SAMPLE_OFFSETS = 3, 10


class Query(Struct, frozen=True):
    """A search for records in the web console.

    `offsets` is a range in the syntax of `consume -O`. `key`, `value` and `header` are regular expressions
    or, with `is_plain`, texts. `field` is a `FieldCondition`. The formats are those of `codecs`.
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
    is_plain: bool = False
    field: str = ""
    key_format: str = AUTO
    value_format: str = AUTO
    export: str = ""
    """The format of the file to make of all matches, or "" for a page of them."""

    @property
    def is_search(self) -> bool:
        return bool(self.key or self.value or self.header or self.field)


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
    """The reasons why matches may be missing."""
    text: str = ""
    """The next piece of an export, which has `exported` records with it."""
    exported: int = 0


def run(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    """Run a record query in this process, and yield its results so far at intervals.

    A query with a regular expression could block the process forever, so run those with `search.run_isolated`
    instead.
    """
    return (_follow if query.follow else _export if query.export else _scan)(cluster, query)


async def newest_records(cluster: Cluster, topic: str) -> list[Record]:
    """Return a few of the newest records of a few partitions, as they are stored."""
    query = Query(topic)
    spans = await _spans(cluster, query, (await _partitions(cluster, query))[0])
    filled = islice(
        ((each, span[-_SAMPLE_OFFSETS:]) for each, span in spans.items() if span), _SAMPLE_PARTITIONS
    )
    async with _consumer(cluster) as consumer:
        batches = [batch async for batch in _batches(consumer, topic, dict(filled))]
    return [record for batch in batches for record in reversed(batch.records())]


class _Filter:
    """Decodes batches in a query's formats, and finds the records that match it."""

    def __init__(self, cluster: Cluster, query: Query) -> None:
        self._query = query
        self._decoder = Decoder(query.registry, cluster.client.clock)
        self._matcher = Matcher(*(_pattern(query, name) for name in ("key", "value", "header")))
        self._condition = FieldCondition(query.field) if query.field else None

    async def matches(self, batch: ConsumedBatch) -> tuple[Columns, Sequence[int]]:
        """Return the decoded batch, and the indexes of its matching records."""
        query, decoded = self._query, self._decoder.decoded
        keys = None if batch.keys is None else await decoded(batch.keys, "key", query.key_format)
        values = await decoded(batch.values, "value", query.value_format)
        shown = Picked(
            batch.topic, batch.partition, batch.offsets, batch.timestamps_ms, keys, values, batch.headers
        )
        indexes = self._matcher.indexes(shown)
        if (condition := self._condition) is not None:
            indexes = [each for each in indexes if (value := values[each]) and condition.search(value)]
        return shown, indexes

    def notes(self) -> list[str]:
        notes = self._decoder.notes()
        if self._condition is not None and (count := self._condition.unreadable):
            notes.append(f"the field filter has skipped {counted(count, 'value')} without valid JSON")
        return notes


def _pattern(query: Query, name: str) -> TextPattern | None:
    try:
        return pattern_of(text, is_plain=query.is_plain) if (text := getattr(query, name)) else None
    except (re.error, OverflowError, RecursionError) as error:
        raise CommandError(
            f"the {name} filter is not a regular expression: {error}", ExitCode.USAGE
        ) from None


def _rows(batch: Columns, indexes: Iterable[int]) -> list[Row]:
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

    def add(self, batch: Columns, indexes: Sequence[int]) -> None:
        self.examined += len(batch.values)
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


def _consumer(cluster: Cluster, *, idle_timeout_ms: int | None = None) -> Consumer:
    return Consumer(
        cluster.client,
        reset="earliest",
        fetch_buffer_bytes=FETCH_BUFFER_BYTES,
        idle_timeout_ms=idle_timeout_ms,
    )


async def _batches(
    consumer: Consumer, topic: str, windows: Mapping[int, range]
) -> AsyncGenerator[ConsumedBatch, None]:
    """Yield the batches in a range of offsets of each partition."""
    if windows:
        await consumer.assign({(topic, each): window.start for each, window in windows.items()})
        stops = {TopicPartition(topic, each): window.stop for each, window in windows.items()}
        async with aclosing(consumer.batches(until=stops)) as batches:
            while (batch := await next_batch(consumer, batches, _STALL_TIMEOUT_S, option=None)) is not None:
                yield batch


async def _plan(cluster: Cluster, query: Query) -> tuple[dict[int, range], list[str]]:
    """Return the offsets to read in each partition, and notes about the records that cannot be read."""
    partitions, notes = await _partitions(cluster, query)
    ends = await _ends(cluster, partitions)
    spans = await _spans(cluster, query, partitions)
    return spans, notes + ([] if query.before else await _withheld(cluster, query, ends))


async def _ends(cluster: Cluster, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, int]:
    """Return the end offsets, including the records that are not committed yet."""
    found = await cluster.admin.list_offsets(dict.fromkeys(partitions, "latest"))
    return {name: each.offset for name, each in found.succeeded.items()}


async def _withheld(cluster: Cluster, query: Query, ends: Mapping[TopicPartition, int]) -> list[str]:
    """Return a note if an open transaction hides records of the query's range that lie before `ends`."""
    stop = parse_offsets(query.offsets or "start", now_ms=cluster.client.clock.now_ms()).stop
    stable = await cluster.admin.list_offsets(dict.fromkeys(ends, "latest"), isolation="read_committed")
    held = {name: each.offset for name, each in stable.succeeded.items() if each.offset < ends[name]}
    if held and stop is not None:
        stops = known_offsets(await find_offsets(cluster, held, stop))
        ends = {name: min(ends[name], stops[name].resolve(stop)) for name in held}
    hidden = {name.partition: ends[name] - offset for name, offset in held.items() if ends[name] > offset}
    where = f"partition{'s' if len(hidden) > 1 else ''} {id_list(hidden)}"
    note = f"an open transaction holds back up to {counted(sum(hidden.values()), 'record')} in {where}"
    return [note] if hidden else []


async def _scan(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    wanted, clock = _Filter(cluster, query), cluster.client.clock
    spans, notes = await _plan(cluster, query)
    scan, updated_s = _BackwardScan(spans), clock.monotonic()
    async with _consumer(cluster) as consumer:
        while windows := scan.next_windows():
            async with aclosing(_batches(consumer, query.topic, windows)) as batches:
                async for batch in batches:
                    scan.add(*await wanted.matches(batch))
                    if clock.monotonic() - updated_s >= UPDATE_INTERVAL_S:
                        yield scan.found(notes + wanted.notes())
                        updated_s = clock.monotonic()
    yield scan.found(notes + wanted.notes(), is_done=True)


async def _export(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    """Yield the matching records as the pieces of a file, the oldest of each partition first."""
    wanted, (spans, notes) = _Filter(cluster, query), await _plan(cluster, query)
    count = characters = 0
    windows = {each: span for each, span in spans.items() if span}
    async with _consumer(cluster) as consumer, aclosing(_batches(consumer, query.topic, windows)) as batches:
        async for batch in batches:
            shown, indexes = await wanted.matches(batch)
            taken = indexes[: exports.MAX_RECORDS - count if characters < exports.MAX_CHARACTERS else 0]
            if taken:
                text = exports.exported(pick(shown, taken), query.export)
                count, characters = count + len(taken), characters + len(text)
                yield Found([], text=text, exported=count, notes=notes + wanted.notes())
            if len(taken) < len(indexes):
                notes.append("more records match than an export can hold; `streamctl consume` has no limit")
                break
    yield Found([], exported=count, is_done=True, notes=notes + wanted.notes())


async def _follow(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    """Tail the topic, and at fixed intervals yield the matching records that have arrived, if any."""
    wanted, clock = _Filter(cluster, query), cluster.client.clock
    partitions, notes = await _partitions(cluster, query)
    examined = skipped = shown = 0
    async with _consumer(cluster, idle_timeout_ms=round(UPDATE_INTERVAL_S * 1_000)) as consumer:
        await consumer.assign(await consumer.end_offsets(partitions))
        yield Found([], notes=notes)
        ends, held = dict[TopicPartition, int](), list[str]()
        for update in itertools.count():
            # This update and the previous one span a second, so they share the per-second limit.
            rows: deque[Row] = deque(maxlen=TAIL_RECORDS_PER_S - shown)
            due_s = clock.monotonic() + UPDATE_INTERVAL_S
            while clock.monotonic() < due_s:
                for batch in await consumer.next_batches():
                    decoded, indexes = await wanted.matches(batch)
                    examined, skipped = examined + len(batch), skipped + len(indexes)
                    rows += _rows(decoded, indexes[-TAIL_RECORDS_PER_S:])
            if (
                update % _UPDATES_PER_CHECK == 0
            ):  # The ends are the last check's, so short waits do not count.
                held, ends = (
                    await _withheld(cluster, Query(query.topic), ends),
                    await _ends(cluster, partitions),
                )
            skipped, shown = skipped - len(rows), len(rows)
            newest_first = sorted(rows, key=lambda row: (row.timestamp_ms, row.offset), reverse=True)
            yield Found(newest_first, examined, skipped=skipped, notes=notes + held + wanted.notes())
