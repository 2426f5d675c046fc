"""Finds a page of the records that match a filter, and follows a topic as records arrive."""

from __future__ import annotations

import heapq
import itertools
from collections import deque
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from itertools import islice

import msgspec

from streamctl.cluster import Cluster
from streamctl.console.records import exports
from streamctl.console.records.matching import RecordFilter, rows_of
from streamctl.console.records.query import Found, Query, Row
from streamctl.console.records.ranges import Plan, ends_of, partitions_of, plan_of, stored_spans, withheld
from streamctl.console.records.reading import batches_in, consumer_of
from streamctl.formats.format_string import Columns
from streamctl.formats.matching import pick
from streamkeep import Record, TopicPartition

PAGE_RECORDS = 50
UPDATE_INTERVAL_S = 0.5
TAIL_RECORDS_PER_S = 50
_GROWTH = 8
_UPDATES_PER_CHECK = 10
_SAMPLE_PARTITIONS, _SAMPLE_OFFSETS = 3, 10


def run(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    """Run a record query in this process, and yield its results so far at intervals.

    A query with a regular expression could block the process forever, so run those with `search.run_isolated`
    instead.
    """
    return (_follow if query.follow else _export if query.export else _scan)(cluster, query)


async def newest_records(cluster: Cluster, topic: str) -> list[Record]:
    """Return a few of the newest records of a few partitions, as they are stored."""
    spans = await stored_spans(cluster, (await partitions_of(cluster, Query(topic)))[0])
    filled = islice(
        ((each, span[-_SAMPLE_OFFSETS:]) for each, span in spans.items() if span), _SAMPLE_PARTITIONS
    )
    async with consumer_of(cluster) as consumer:
        batches = [batch async for batch in batches_in(consumer, topic, dict(filled))]
    return [record for batch in batches for record in reversed(batch.records())]


class _Page:
    """Finds a page of matches by reading each partition from one end, in ever larger ranges of offsets.

    A partition is read no further once it has more matches than fit on a page.
    """

    def __init__(self, spans: Mapping[int, range], query: Query) -> None:
        self._spans = spans
        self._columns = query.columns
        self._step = 1 if query.is_forward else -1
        self._unread = {each: span[:: self._step] for each, span in spans.items()}
        self._length = PAGE_RECORDS + 1
        self._matches: dict[int, list[Row]] = {each: [] for each in spans}
        self._examined = 0

    def next_windows(self) -> dict[int, range]:
        """Return the offsets to read next in each partition, or nothing if the scan is complete."""
        windows = {
            each: unread[: self._length][:: self._step]
            for each, unread in self._unread.items()
            if unread and len(self._matches[each]) <= PAGE_RECORDS
        }
        self._unread |= {each: self._unread[each][self._length :] for each in windows}
        self._length *= _GROWTH
        return windows

    def add(self, batch: Columns, indexes: Sequence[int]) -> None:
        self._examined += len(batch.values)
        rows = self._matches[batch.partition]
        rows += rows_of(batch, indexes[:: self._step][: PAGE_RECORDS + 1], self._columns)
        rows.sort(key=lambda row: row.offset * self._step)
        del rows[PAGE_RECORDS + 1 :]

    def found(self, *, is_done: bool = False) -> Found:
        """Return a page of the records that have matched so far."""
        # Merging keeps each partition's offset order, so that paging never skips a record.
        merged = heapq.merge(*self._matches.values(), key=lambda row: row.timestamp_ms * self._step)
        rows, is_forward = list(islice(merged, PAGE_RECORDS)), self._step > 0
        edges = {each: span.start if is_forward else span.stop for each, span in self._spans.items()}
        edges |= {row.partition: row.offset + 1 if is_forward else row.offset for row in rows}
        has_more = is_done and next(iter(merged), None) is not None
        total = sum(map(len, self._spans.values()))
        return Found(rows, self._examined, total, is_done=is_done, next_page=edges if has_more else None)


def _explained(found: Found, plan: Plan, wanted: RecordFilter) -> Found:
    """Add what the plan and the filter have learned about the records."""
    return msgspec.structs.replace(
        found,
        notes=plan.notes + wanted.notes(),
        doubts=plan.doubts + wanted.doubts(is_done=found.is_done),
        exact_condition=plan.exact_condition,
        unproven_condition=plan.unproven_condition,
        fields=wanted.names.paths,
    )


async def _scan(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    wanted, plan, clock = RecordFilter(cluster, query), await plan_of(cluster, query), cluster.client.clock
    page, updated_s = _Page(plan.spans, query), clock.monotonic()
    async with consumer_of(cluster) as consumer:
        while windows := page.next_windows():
            async with aclosing(batches_in(consumer, query.topic, windows)) as batches:
                async for batch in batches:
                    plan.check_order(batch)
                    page.add(*await wanted.matches(batch))
                    if clock.monotonic() - updated_s >= UPDATE_INTERVAL_S:
                        yield _explained(page.found(), plan, wanted)
                        updated_s = clock.monotonic()
    yield _explained(page.found(is_done=True), plan, wanted)


async def _export(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    """Yield the matching records as the pieces of a file, the oldest of each partition first."""
    wanted, plan = RecordFilter(cluster, query), await plan_of(cluster, query)
    count = characters = 0
    windows = {each: span for each, span in plan.spans.items() if span}
    async with (
        consumer_of(cluster) as consumer,
        aclosing(batches_in(consumer, query.topic, windows)) as batches,
    ):
        async for batch in batches:
            plan.check_order(batch)
            shown, indexes = await wanted.matches(batch)
            taken = indexes[: exports.MAX_RECORDS - count if characters < exports.MAX_CHARACTERS else 0]
            if taken:
                text = exports.exported(pick(shown, taken), query.export)
                count, characters = count + len(taken), characters + len(text)
                yield _explained(Found([], text=text, exported=count), plan, wanted)
            if len(taken) < len(indexes):
                plan.notes.append(
                    "more records match than an export can hold; `streamctl consume` has no limit"
                )
                break
    yield _explained(Found([], exported=count, is_done=True), plan, wanted)


async def _follow(cluster: Cluster, query: Query) -> AsyncGenerator[Found, None]:
    """Tail the topic, and at fixed intervals yield the matching records that have arrived, if any."""
    wanted, clock = RecordFilter(cluster, query), cluster.client.clock
    partitions, notes = await partitions_of(cluster, query)
    examined = skipped = shown = 0
    async with consumer_of(cluster, idle_timeout_ms=round(UPDATE_INTERVAL_S * 1_000)) as consumer:
        consumer.member.waits_when_stuck = False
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
                    rows += rows_of(decoded, indexes[-TAIL_RECORDS_PER_S:], query.columns)
            if (
                update % _UPDATES_PER_CHECK == 0
            ):  # The ends are the last check's, so short waits do not count.
                held, ends = (
                    await withheld(cluster, (), ends),
                    await ends_of(cluster, partitions),
                )
            skipped, shown = skipped - len(rows), len(rows)
            newest_first = sorted(rows, key=lambda row: (row.timestamp_ms, row.offset), reverse=True)
            yield Found(
                newest_first,
                examined,
                skipped=skipped,
                notes=notes + held + wanted.notes(),
                doubts=wanted.doubts(is_done=False),
                fields=wanted.names.paths,
            )
