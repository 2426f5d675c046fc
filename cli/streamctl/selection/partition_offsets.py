"""Looks up the earliest and latest offsets of partitions, and resolves positions such as a time."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from streamctl.errors import CommandError, ExitCode, check_outcomes
from streamctl.selection.last_records import starts_of_last_records
from streamctl.selection.offset_grammar import Kind, Position, resolve
from streamctl.selection.partitions import parse_partition
from streamctl.selection.topic_names import is_pattern, listed, matching
from streamkeep import Consumer, StreamkeepError, TopicPartition
from streamkeep.errors import AuthorizationFailedError
from streamkeep.offsets import AtTime, Isolation

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.broker_pb2 import ListedOffset

_SEARCH_STALL_TIMEOUT_S = 30.0


@dataclass(frozen=True, slots=True)
class PartitionOffsets:
    """A partition's earliest and latest offsets, and the result of looking up a position in it.

    For a time, `at_offset` and `at_ms` are the offset and timestamp of the first record at or after it. For
    the position -N, `at_offset` is where the last N records start. They are None if nothing was looked up or
    found.
    """

    earliest: int
    latest: int
    at_offset: int | None = None
    at_ms: int | None = None

    def resolve(self, position: Position) -> int:
        """Return this partition's offset for `position`, which must be the one passed to `find_offsets`."""
        return resolve(position, log_start=self.earliest, end=self.latest, found=self.at_offset)


async def named_partitions(
    cluster: Cluster, names: Sequence[str], *, to_change: bool = False
) -> list[TopicPartition]:
    """Expand TOPIC, PATTERN and TOPIC:PARTITION into distinct partitions, or return all if `names` is empty.

    Raises CommandError if a topic or partition does not exist, or a pattern matches nothing. `to_change` is
    as for `matching`.
    """
    topics = {topic.name: topic.partitions for topic in await listed(cluster, ())}
    if not names:
        return [TopicPartition(name, number) for name, count in topics.items() for number in range(count)]
    found: dict[TopicPartition, None] = {}
    for name in names:
        if ":" in name and not is_pattern(name):
            topic, number = parse_partition(name)
            matching([topic], list(topics))
            if number >= topics[topic]:
                has = f"it has 0 to {topics[topic] - 1}"
                raise CommandError(f"topic '{topic}' has no partition {number}: {has}", ExitCode.NOT_FOUND)
            found[TopicPartition(topic, number)] = None
            continue
        for topic in matching([name], list(topics), to_change=to_change):
            found |= dict.fromkeys(TopicPartition(topic, number) for number in range(topics[topic]))
    return list(found)


async def find_offsets(
    cluster: Cluster,
    partitions: Iterable[TopicPartition],
    position: Position | None = None,
    *,
    isolation: Isolation = "read_uncommitted",
) -> dict[TopicPartition, PartitionOffsets | StreamkeepError]:
    """Return each partition's earliest and latest offsets, or the error of its lookup.

    If `position` is a time or "the last N records", its offset is looked up too.
    """
    wanted = list(partitions)
    times = [position.value] if position is not None and position.kind is Kind.TIME else []
    admin = cluster.admin
    earliest, latest, at = await asyncio.gather(
        admin.list_offsets(dict.fromkeys(wanted, "earliest")),
        admin.list_offsets(dict.fromkeys(wanted, "latest"), isolation=isolation),
        admin.list_offsets({each: AtTime(times[0]) for each in wanted} if times else {}, isolation=isolation),
    )
    found = {each: _offsets(earliest[each], latest[each], at.get(each)) for each in wanted}
    if position is not None and position.kind is Kind.LAST:
        known = {each: offsets for each, offsets in found.items() if isinstance(offsets, PartitionOffsets)}
        for each, start in (await _last_records(cluster, known, position.value)).items():
            found[each] = replace(known[each], at_offset=start)
    return found


async def _last_records(
    cluster: Cluster, known: Mapping[TopicPartition, PartitionOffsets], count: int
) -> Mapping[TopicPartition, int]:
    """Return the offset at which each partition's last `count` committed records start."""
    log_starts = {each: offsets.earliest for each, offsets in known.items()}
    try:
        async with Consumer(cluster.client) as consumer:
            ends = await consumer.end_offsets(list(known))
            return await starts_of_last_records(
                consumer, count, log_starts, ends, stall_timeout_s=_SEARCH_STALL_TIMEOUT_S
            )
    except AuthorizationFailedError:
        cluster.warn(
            f"You may not read these records, so -{count} counts offsets, which include transaction markers."
        )
        return {each: max(offsets.earliest, offsets.latest - count) for each, offsets in known.items()}


def _offsets(
    earliest: ListedOffset | StreamkeepError,
    latest: ListedOffset | StreamkeepError,
    at: ListedOffset | StreamkeepError | None,
) -> PartitionOffsets | StreamkeepError:
    for each in (earliest, latest, at):
        if isinstance(each, StreamkeepError):
            return each
    assert not isinstance(earliest, StreamkeepError) and not isinstance(latest, StreamkeepError)
    if at is None or isinstance(at, StreamkeepError) or at.offset < 0:
        return PartitionOffsets(earliest.offset, latest.offset)
    return PartitionOffsets(earliest.offset, latest.offset, at.offset, at.timestamp_ms)


def known_offsets(
    found: Mapping[TopicPartition, PartitionOffsets | StreamkeepError],
) -> dict[TopicPartition, PartitionOffsets]:
    """Return the results of `find_offsets`, or raise CommandError if the lookup failed for any partition."""
    check_offsets(found)
    return {each: offsets for each, offsets in found.items() if isinstance(offsets, PartitionOffsets)}


def check_offsets(found: Mapping[TopicPartition, object]) -> None:
    """Raise CommandError, naming the first failure, if any partition's outcome is an error."""
    named = {f"{each.topic}:{each.partition}": outcome for each, outcome in found.items()}
    check_outcomes(named, "partitions failed")
