"""Runs `consume` without an end offset, and discovers new partitions while reading.

New partitions, and new topics that match a pattern, are read from their beginning, so records produced before
they were discovered are not missed.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from typing import Literal

from streamctl.commands.consume.consuming import Sink
from streamctl.selection.last_records import Offsets
from streamctl.selection.topic_choice import TopicChoice
from streamctl.stalls import stalled
from streamctl.ui.output import note
from streamkeep import ConsumedBatch, Consumer, StreamkeepError, TopicPartition
from streamkeep.errors import UnknownTopicError

_logger = logging.getLogger(__name__)

POLL_S = 2.0
"""The interval between checks for new topics and partitions."""
DELETION_CHECKS, DELETION_CHECK_S = 3, 0.5
"""How many times, and at what interval, to check whether a topic was deleted.

One check is not enough, because some coordinators learn of a deletion late.
"""

PartitionCounts = Callable[[], Awaitable[Mapping[str, int]]]
"""An async function that returns the number of partitions of each topic."""


class PartitionDiscovery:
    """Polls the metadata for new partitions that match the user's selection and are not being read yet.

    The `found` attribute maps each new partition to its log start offset. The `refresh` callback must update
    the client's metadata, which the consumer needs before it can be assigned a new partition.
    """

    def __init__(
        self,
        consumer: Consumer,
        choice: TopicChoice,
        *,
        partition_counts: PartitionCounts,
        refresh: Callable[[], Awaitable[object]],
        known: Offsets,
    ) -> None:
        self._consumer = consumer
        self._choice = choice
        self._partition_counts = partition_counts
        self._refresh = refresh
        self._known = set(known)
        self.found: dict[TopicPartition, int] = {}
        self.arrived = asyncio.Event()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        task = asyncio.create_task(self._run())
        try:
            yield
        finally:
            task.cancel()
            await asyncio.wait([task])

    def mark_assigned(self, read: Offsets) -> None:
        """Remove these partitions from `found`, because the consumer has been assigned them."""
        self.found = {partition: start for partition, start in self.found.items() if partition not in read}
        if not self.found:
            self.arrived.clear()

    async def forget_deleted(self) -> set[str]:
        """Stop tracking the topics that no longer exist, and return their names.

        If such a topic is created again, it is discovered as a new topic. Does nothing unless the user
        selected topics by a pattern.
        """
        if not self._choice.has_patterns:
            return set()
        deleted = {partition.topic for partition in self._known} - set(await self._partition_counts())
        self._known = {partition for partition in self._known if partition.topic not in deleted}
        self.mark_assigned(
            {partition: start for partition, start in self.found.items() if partition.topic in deleted}
        )
        return deleted

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            try:
                await self._poll_once()
            except StreamkeepError as error:
                # Keep reading, and retry at the next check.
                _logger.debug("could not check for new partitions: %s", error)

    async def _poll_once(self) -> None:
        selected = self._choice.select(await self._partition_counts())
        new = [partition for partition in selected if partition not in self._known]
        if not new:
            return
        await self._refresh()
        starts = await self._consumer.beginning_offsets(new)
        self._known.update(starts)
        self.found.update(starts)
        self.arrived.set()


async def follow(consumer: Consumer, starts: Offsets, sink: Sink, discovery: PartitionDiscovery) -> None:
    """Consume from the offsets `starts`, and pass the records to the sink in order of arrival.

    Stops when the sink reaches its record limit, or when every partition has been read to its end and nothing
    has arrived for the consumer's `idle_timeout_ms`. If a topic is deleted, it is skipped if the user's
    selection includes a pattern. Otherwise UnknownTopicError is raised.
    """
    consumer.member.waits_when_stuck = False
    await consumer.assign(starts)
    examined = -1
    async with discovery.running():
        while not sink.is_full:
            try:
                await _read(consumer, sink, discovery.arrived)
                if not (discovery.arrived.is_set() or sink.is_full):
                    if await _is_at_end(consumer):
                        return
                    if examined == sink.examined:
                        raise stalled("twice in a row", "--idle-timeout")
                    examined = sink.examined
                await _assign_found(consumer, discovery)
            except UnknownTopicError:
                if not await _unassign_deleted(consumer, discovery):
                    raise


async def _read(consumer: Consumer, sink: Sink, interruption: asyncio.Event) -> None:
    """Consume until the sink reaches its record limit, `interruption` is set, or the idle timeout expires."""
    interrupted = asyncio.create_task(interruption.wait())
    try:
        async with aclosing(consumer.batches()) as batches:
            while not sink.is_full and (batch := await _next(batches, interrupted)) is not None:
                await sink.take(batch)
    finally:
        interrupted.cancel()


async def _next(
    batches: AsyncIterator[ConsumedBatch], interrupted: asyncio.Task[Literal[True]]
) -> ConsumedBatch | None:
    """Return the next batch, or None if the batches have ended or `interrupted` completes first.

    A batch that arrives at the same time as the interruption is not lost.
    """
    reading = asyncio.ensure_future(anext(batches, None))
    try:
        await asyncio.wait([reading, interrupted], return_when=asyncio.FIRST_COMPLETED)
    finally:
        if not reading.done():
            reading.cancel()
            await asyncio.wait([reading])
    return None if reading.cancelled() else reading.result()


async def _is_at_end(consumer: Consumer) -> bool:
    """Return whether every partition has been read to its end. Raises if an end offset is unavailable."""
    ends = await consumer.end_offsets(consumer.assignment())
    return all(consumer.position(partition) >= end for partition, end in ends.items())


async def _assign_found(consumer: Consumer, discovery: PartitionDiscovery) -> None:
    """Add the newly found partitions to the assignment, keeping the positions of the others."""
    found = dict(discovery.found)
    if found:
        await consumer.assign(_positions(consumer) | found)
        discovery.mark_assigned(found)


async def _unassign_deleted(consumer: Consumer, discovery: PartitionDiscovery) -> set[str]:
    """Remove deleted topics from the assignment, and return their names."""
    for _ in range(DELETION_CHECKS):
        deleted = await discovery.forget_deleted()
        if deleted:
            break
        await asyncio.sleep(DELETION_CHECK_S)
    for topic in sorted(deleted):
        note(f"topic '{topic}' was deleted, or access to it was revoked")
    if deleted:
        positions = _positions(consumer)
        await consumer.assign(
            {partition: offset for partition, offset in positions.items() if partition.topic not in deleted}
        )
    return deleted


def _positions(consumer: Consumer) -> dict[TopicPartition, int]:
    return {partition: consumer.position(partition) for partition in consumer.assignment()}
