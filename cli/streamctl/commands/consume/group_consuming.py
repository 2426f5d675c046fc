"""`consume -g`: reads as a member of a group, and commits the offsets of what it has printed."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager
from datetime import timedelta
from typing import TYPE_CHECKING

from streamctl.commands.consume.consuming import Sink
from streamctl.errors import CommandError, ExitCode
from streamctl.selection.offset_grammar import Kind, Position
from streamctl.selection.topic_names import is_pattern
from streamctl.ui.output import note
from streamkeep import Consumer, StreamkeepError, TopicPartition
from streamkeep.consumer.options import GroupStart
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.tasks import cancel_and_wait

if TYPE_CHECKING:
    from streamctl.cluster import Cluster

COMMIT_S = 1.0
"""The commit interval. If the process is killed, records since the last commit are printed again."""


class Printed:
    """Tracks, for each partition, the offset up to which records have been printed, and commits it."""

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self._offsets: dict[TopicPartition, int] = {}

    def add(self, topic_partition: TopicPartition, next_offset: int) -> None:
        """Record that everything before `next_offset` has been printed."""
        self._offsets[topic_partition] = next_offset

    def forget(self, partitions: Iterable[TopicPartition]) -> None:
        """Drop the uncommitted offsets of lost partitions. Their new owners will read those records again."""
        for each in partitions:
            self._offsets.pop(each, None)

    async def commit(self, partitions: Iterable[TopicPartition] | None = None) -> None:
        """Commit the offsets of the printed records in these partitions, or by default in all partitions.

        A failed commit is reported to the user. The partition's next owner then reads those records again.
        """
        wanted = list(self._offsets if partitions is None else partitions)
        offsets = {each: self._offsets.pop(each) for each in wanted if each in self._offsets}
        try:
            if offsets:
                await self._consumer.commit(offsets)
        except StreamkeepError as error:
            note(
                "Could not commit offsets, so the last records may be printed again: "
                f"{error.message or error}"
            )


Topics = Sequence[str | re.Pattern[str]]


async def consume_with_group(
    cluster: Cluster,
    consumer: Consumer,
    topics: Topics,
    sink: Sink,
    *,
    until_end: bool,
) -> None:
    """Consume as a group member, and pass the records to the sink until it reaches its record limit.

    With `until_end`, also stop at the end offsets that the partitions had when the command started.
    """
    ends = await _ends(cluster, consumer, topics) if until_end else None
    printed = Printed(consumer)
    await consumer.subscribe(topics, on_revoked=printed.commit, on_lost=printed.forget)
    async with _committing(printed), aclosing(consumer.batches(until=ends)) as batches:
        async for batch in batches:
            position = consumer.position(batch.topic_partition)  # past any trailing transaction markers
            printed_end = await sink.take(batch)
            printed.add(batch.topic_partition, position if printed_end == batch.next_offset else printed_end)
            if sink.is_full:
                break
    if not consumer.assignment():
        note("no partition was assigned to this consumer: other members of the group own all of them")
    await printed.commit()


@asynccontextmanager
async def _committing(printed: Printed) -> AsyncIterator[None]:
    async def commit() -> None:
        while True:
            await asyncio.sleep(COMMIT_S)
            await printed.commit()

    task = asyncio.create_task(commit())
    try:
        yield
    finally:
        await cancel_and_wait(task)


async def _ends(cluster: Cluster, consumer: Consumer, topics: Topics) -> dict[TopicPartition, int]:
    """Return the end offsets of all subscribed partitions."""
    partitions = [
        TopicPartition(topic.name, number)
        for topic in await cluster.admin.list_topics()
        if any(topic.name == each if isinstance(each, str) else each.fullmatch(topic.name) for each in topics)
        for number in range(topic.partitions)
    ]
    return await consumer.end_offsets(partitions)


def subscribed(names: Sequence[str], *, is_regex: bool) -> Topics:
    """Convert the TOPIC arguments to a subscription: topic names, and patterns that match a whole name."""
    if is_regex:
        return [re.compile(f".*(?:{name}).*") for name in names]
    return [re.compile(_from_shell(name)) if is_pattern(name) else name for name in names]


def _from_shell(pattern: str) -> str:
    """Translate `*`, `?` and `[...]` into a regular expression."""
    parts = re.split(r"(\*|\?|\[!?\]?[^\]]*\])", pattern)
    signs = {"*": ".*", "?": "."}
    return "".join(
        signs.get(part) or (f"[{part[1:-1].replace('!', '^', 1)}]" if number % 2 else re.escape(part))
        for number, part in enumerate(parts)
    )


def group_start(position: Position) -> GroupStart:
    """Convert a start position to the group's offset reset policy, for partitions without committed offsets.

    Raises CommandError unless the position is the start, the end or a time.
    """
    if position.kind is Kind.TIME:
        ago_ms = RealClock().now_ms() - position.value
        return timedelta(milliseconds=max(1, ago_ms))
    if position.kind in (Kind.START, Kind.END):
        return "earliest" if position.kind is Kind.START else "latest"
    raise CommandError(
        "a new group's position must be 'start', 'end' or '@TIME'; see `streamctl group reset`",
        ExitCode.USAGE,
    )
