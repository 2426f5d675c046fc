"""Resolves the bounds of a search to offsets, and finds out which records those offsets leave out."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field

from streamctl.cluster import Cluster
from streamctl.console.records.positions import parse_bounds
from streamctl.console.records.query import Query
from streamctl.console.records.reading import batches_in, consumer_of
from streamctl.errors import CommandError, ExitCode
from streamctl.selection.offset_grammar import Kind, Position, parse_offsets
from streamctl.selection.partition_offsets import PartitionOffsets, find_offsets, known_offsets
from streamctl.text import counted, id_list
from streamkeep import ConsumedBatch, StreamkeepError, TopicPartition
from streamkeep.datatypes.time_bounds import (
    LateSearch,
    Stray,
    exact_condition,
    first_before,
    late_searches,
    time_text,
)

_ORDER_CHECK_S = 5.0
_ORDER_CHECK_BYTES = 8 << 20
"""The most that is read of one window of all partitions together, apart from a batch."""


@dataclass(frozen=True, slots=True)
class Bounds:
    """The positions that limit a query. All of them apply."""

    starts: Sequence[Position]
    stops: Sequence[Position]

    @classmethod
    def of(cls, query: Query, now_ms: int) -> Bounds:
        """Raises ValueError."""
        start, until = parse_bounds(query.start, query.until, now_ms=now_ms)
        wanted = parse_offsets(query.offsets or "start", now_ms=now_ms)
        return cls(
            [each for each in (wanted.start, start) if each and each.kind is not Kind.START],
            [each for each in (wanted.stop, until) if each and each.kind is not Kind.END],
        )

    @property
    def since_ms(self) -> int | None:
        return max((each.value for each in self.starts if each.kind is Kind.TIME), default=None)

    @property
    def until_ms(self) -> int | None:
        return min((each.value for each in self.stops if each.kind is Kind.TIME), default=None)


@dataclass(slots=True)
class Plan:
    """The offsets to read in each partition. The last four fields are those of `Found`."""

    bounds: Bounds
    spans: dict[int, range] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)
    exact_condition: str = ""
    unproven_condition: str = ""

    def check_order(self, batch: ConsumedBatch) -> None:
        """Notice if the offsets include a record from before the range's start."""
        if self.exact_condition or (since_ms := self.bounds.since_ms) is None:
            return
        if stray := first_before(since_ms, batch.offsets, batch.timestamps_ms):
            self.doubts.append(self.disorder("includes earlier records", batch.partition, stray))

    def disorder(self, effect: str, partition: int, stray: Stray) -> str:
        """Set `exact_condition`, and return the sentence that recommends it."""
        self.exact_condition = exact_condition(self.bounds.since_ms, self.bounds.until_ms)
        return (
            f"timestamps are out of order, so this range {effect}: record {partition}:{stray.offset} is from "
            f"{time_text(stray.timestamp_ms)}. For an exact result, use the filter {self.exact_condition} "
            "instead of the range"
        )


async def plan_of(cluster: Cluster, query: Query) -> Plan:
    plan = Plan(Bounds.of(query, cluster.client.clock.now_ms()))
    partitions, plan.notes = await partitions_of(cluster, query)
    ends = await ends_of(cluster, partitions)
    spans = await stored_spans(cluster, partitions)
    starts = await _starts(cluster, query, partitions, plan)
    stops = [await _resolved(cluster, partitions, each) for each in plan.bounds.stops]
    plan.spans = {
        each: range(
            max([span.start, *(it.get(each, 0) for it in starts)]),
            min([span.stop, *(it[each] for it in stops)]),
        )
        for each, span in spans.items()
    }
    if gone := [
        each for each in spans if any(it.get(each, spans[each].start) < spans[each].start for it in starts)
    ]:
        plan.doubts.append(f"the start of this range has been deleted in {_partitions_text(gone)}")
    if (until_ms := plan.bounds.until_ms) is not None:
        rests = {each: range(max(it.start, it.stop), spans[each].stop) for each, it in plan.spans.items()}
        await _check_rest(cluster, query.topic, plan, late_searches(rests, until_ms))
    if (before := query.before) is None:
        plan.notes += await withheld(cluster, plan.bounds.stops, ends)
    else:
        plan.spans = {
            each: range(it.start, min(it.stop, before.get(each, 0))) for each, it in plan.spans.items()
        }
    return plan


async def stored_spans(cluster: Cluster, partitions: Sequence[TopicPartition]) -> dict[int, range]:
    """Return the offsets of each partition's committed records."""
    found = await _looked_up(cluster, partitions, None)
    return {each: range(it.earliest, it.latest) for each, it in found.items()}


async def _starts(
    cluster: Cluster, query: Query, partitions: Sequence[TopicPartition], plan: Plan
) -> list[dict[int, int]]:
    """Return the offsets of each lower bound.

    A later page continues where the last one ended, although a commit or "an hour ago" has moved since.
    """
    starts = [await _resolved(cluster, partitions, each) for each in plan.bounds.starts]
    if query.group:
        found = (await cluster.admin.list_group_offsets([query.group])).values_or_raise()[query.group]
        starts.append({each.partition: found[each].offset for each in partitions if each in found})
        if not starts[-1]:
            plan.doubts.append(
                f"group '{query.group}' has committed no offset here, so all records are unread"
            )
    return [each | query.after for each in starts or [{}]] if query.after else starts


async def _resolved(
    cluster: Cluster, partitions: Sequence[TopicPartition], position: Position
) -> dict[int, int]:
    return {
        each: it.resolve(position) for each, it in (await _looked_up(cluster, partitions, position)).items()
    }


async def _looked_up(
    cluster: Cluster, partitions: Sequence[TopicPartition], position: Position | None
) -> dict[int, PartitionOffsets]:
    offsets = {}
    for name, found in (
        await find_offsets(cluster, partitions, position, isolation="read_committed")
    ).items():
        if isinstance(found, StreamkeepError):
            raise found
        offsets[name.partition] = found
    return offsets


async def _check_rest(cluster: Cluster, topic: str, plan: Plan, searches: Mapping[int, LateSearch]) -> None:
    """Add a note to the plan if records from before the range's end follow its offsets."""
    is_whole = all(each.is_short for each in searches.values())
    try:
        async with consumer_of(cluster) as consumer, asyncio.timeout(_ORDER_CHECK_S):
            while windows := {each: window for each, it in searches.items() if (window := it.next_window())}:
                room_bytes = _ORDER_CHECK_BYTES
                async with aclosing(batches_in(consumer, topic, windows)) as batches:
                    async for batch in batches:
                        searches[batch.partition].add(batch.offsets, batch.timestamps_ms)
                        if stray := searches[batch.partition].found:
                            plan.notes.append(plan.disorder("may miss records", batch.partition, stray))
                            return
                        if (room_bytes := room_bytes - sum(map(len, filter(None, batch.values)))) < 0:
                            is_whole = False
                            break
    except (TimeoutError, StreamkeepError) as error:
        reason = error.message if isinstance(error, StreamkeepError) else "it took too long"
        plan.doubts.append(f"the check for late records after this range was not finished: {reason}")
    if not is_whole:
        plan.unproven_condition = exact_condition(plan.bounds.since_ms, plan.bounds.until_ms)


def _partitions_text(partitions: Sequence[int]) -> str:
    return f"partition{'s' if len(partitions) > 1 else ''} {id_list(partitions)}"


async def partitions_of(cluster: Cluster, query: Query) -> tuple[list[TopicPartition], list[str]]:
    """Return the partitions to read, and a note about those that have no leader."""
    infos = (await cluster.topic(query.topic)).partitions
    wanted = [each for each in infos if query.partition in (None, each.partition)]
    if not wanted:
        message = f"topic '{query.topic}' has no partition {query.partition}: it has 0 to {len(infos) - 1}"
        raise CommandError(message, ExitCode.NOT_FOUND)
    offline = id_list(each.partition for each in wanted if not each.leader)
    notes = [f"these partitions have no leader, so their records are missing: {offline}"] if offline else []
    return [TopicPartition(query.topic, each.partition) for each in wanted if each.leader], notes


async def ends_of(cluster: Cluster, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, int]:
    """Return the end offsets, including the records that are not committed yet."""
    found = await cluster.admin.list_offsets(dict.fromkeys(partitions, "latest"))
    return {name: each.offset for name, each in found.succeeded.items()}


async def withheld(
    cluster: Cluster, stops: Sequence[Position], ends: Mapping[TopicPartition, int]
) -> list[str]:
    """Return a note if an open transaction hides records that lie before `stops` and `ends`."""
    stable = await cluster.admin.list_offsets(dict.fromkeys(ends, "latest"), isolation="read_committed")
    held = {name: each.offset for name, each in stable.succeeded.items() if each.offset < ends[name]}
    for stop in stops if held else ():
        found = known_offsets(await find_offsets(cluster, held, stop))
        ends = {name: min(ends[name], found[name].resolve(stop)) for name in held}
    hidden = {name.partition: ends[name] - offset for name, offset in held.items() if ends[name] > offset}
    where = _partitions_text(list(hidden))
    note = f"an open transaction holds back up to {counted(sum(hidden.values()), 'record')} in {where}"
    return [note] if hidden else []
