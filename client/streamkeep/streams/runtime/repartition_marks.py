"""Checks that an application's repartition topics hold exactly the records that it has sent and not yet read.

Each commit marks where their partitions end. The marks are stored with the copies of the offsets, because an
offset's metadata is too small for them. Many tasks write each partition, so its mark is the greatest of all
copies. A new commit would hide a difference, so a session checks all partitions before it starts any task.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.consumer.consumer import Consumer
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.offsets import confirmed_ends
from streamkeep.streams.engine.step import Role
from streamkeep.streams.runtime.deployment import Deployment
from streamkeep.streams.runtime.offset_copies import Copy, OffsetCopies, Sent, copy_key
from streamkeep.streams.runtime.state_marks import (
    group_offsets,
    has_records,
    identity,
    is_own,
    is_unmarked,
    separation_error,
    skipped,
)
from streamkeep.topic_partition import TopicPartition


class _Reading(NamedTuple):
    """The bounds of the repartition topics' partitions, and what the application has committed."""

    firsts: Mapping[TopicPartition, int]
    stable: Mapping[TopicPartition, int]
    ends: Mapping[TopicPartition, int]
    group: Mapping[TopicPartition, CommittedOffset]
    copies: Mapping[bytes, Copy]
    current: Mapping[TopicPartition, Copy]
    """The copies of the inputs that the program reads now."""
    earlier: Collection[TopicPartition]
    """The partitions whose offsets have no copies, or no marks."""
    is_all_marked: bool
    """Whether the marks cover every record that was sent."""

    def position(self, partition: TopicPartition, origin_id: bytes) -> int:
        """Return the first unread offset. A copy that was made of another topic of that name says nothing."""
        if partition in self.earlier:
            return self.group[partition].offset
        if partition in self.current and self.current[partition].topic_id == origin_id:
            return self.current[partition].offset
        return self.firsts[partition]


class RepartitionMarks:
    """Checks and marks the repartition topics for one session."""

    def __init__(self, client: Client, deployment: Deployment, copies: OffsetCopies) -> None:
        layout = deployment.layout
        self.topics = {step.topic for step in layout.graph.steps if step.role is Role.RECEIVE}
        self._client = client
        self._app = layout.graph.app
        self._added = deployment.added
        self._copies = copies
        self._inputs = [each for spec in layout.tasks for each in spec.inputs]
        self._partitions = [each for each in self._inputs if each.topic in self.topics]
        self._sent: Sent = {}
        self._needs_ends = False
        self._is_checked = not self.topics
        self._checking = asyncio.Lock()

    async def begin(self) -> None:
        """Start a task. Raises StateError if a repartition topic does not fit the offsets."""
        async with self._checking:
            # The first look waits for no transaction, so it may miss the marks of a running process.
            if (
                not self._is_checked
                and await self._misfit(wait=False)
                and (why := await self._misfit(wait=True))
            ):
                raise separation_error(self._app, why)
            self._is_checked = True
        self._needs_ends = bool(self.topics)  # The task's next copies replace its previous owner's marks.

    async def marks(self, written: Mapping[TopicPartition, int]) -> Sent:
        """Return the marks to commit with records that end at `written`."""
        if self._needs_ends:
            self._needs_ends = False
            written = await confirmed_ends(self._client, self._partitions)
        for (topic, partition), end in written.items():
            self._sent[topic][1][partition] = end
        return self._sent

    async def _misfit(self, *, wait: bool) -> str:
        """Return why a partition does not fit the offsets, or ""."""
        reading = await self._read(wait=wait)
        for each in self._partitions:
            if why := await self._misfit_of(each, reading):
                return why
        return ""

    async def _read(self, *, wait: bool) -> _Reading:
        # Other processes may be committing. The copies must cover the starts and the stable ends, and the
        # high watermarks must cover the copies, so these are read in that order.
        async with Consumer(self._client) as consumer:
            firsts = await consumer.beginning_offsets(self._partitions)
            stable = await consumer.end_offsets(self._partitions)
        copies = await self._copies.all(wait=wait)
        ends = await confirmed_ends(self._client, self._partitions)
        group = await group_offsets(ClusterAdmin(self._client), self._app)
        current = {each: copies[copy_key(each)] for each in self._inputs if copy_key(each) in copies}
        # Earlier releases send records without marking them, and the first one wrote no copies either.
        earlier = {each for each, at in group.items() if each not in current or is_unmarked(at)}
        is_all_marked = earlier.isdisjoint(self._inputs) and all(
            it.sent is not None for it in current.values()
        )
        return _Reading(firsts, stable, ends, group, copies, current, earlier, is_all_marked)

    async def _misfit_of(self, partition: TopicPartition, reading: _Reading) -> str:
        name = partition.topic
        topic = await self._client.metadata.topic(name, timeout_s=self._client.request_timeout_s)
        own_id = identity(topic.origin_id)
        self._sent.setdefault(name, (own_id, {}))
        if partition in reading.group and not is_own(reading.group[partition]):
            return ""  # An operator has chosen where to go on.
        position, first = reading.position(partition, topic.origin_id), reading.firsts[partition]

        # The partition must have every record that was sent and not yet read.
        marks = _marks(reading.current.values(), partition)
        if self._added.get(name) != own_id and any(it != own_id for it, _ in marks):
            return f"{name} is not the topic that had their repartitioned records"
        sent = max(_ends_in(own_id, marks), default=0)
        if sent > reading.ends[partition] or (
            sent > position and sent in skipped(topic.mirror, partition.partition)
        ):
            return f"{partition} is older than they are, and lacks records below offset {sent}"
        if first > position:
            return f"{partition} has lost the unread records from offset {position} to {first}"

        # It must have no others. An input that the program no longer reads may have the greatest mark.
        known = max([position, *_ends_in(own_id, _marks(reading.copies.values(), partition))])
        unmarked = range(known, reading.stable[partition])
        if reading.is_all_marked and await has_records(self._client, partition, unmarked):
            return f"{partition} is newer than they are, with records from offset {known} on"
        return ""


def _marks(copies: Iterable[Copy], partition: TopicPartition) -> list[tuple[str, int]]:
    """Return what these copies say of a partition: its topic's identity, and its end."""
    sent = (copy.sent[partition.topic] for copy in copies if copy.sent and partition.topic in copy.sent)
    return [(topic_id, ends.get(partition.partition, 0)) for topic_id, ends in sent]


def _ends_in(topic_id: str, marks: Iterable[tuple[str, int]]) -> list[int]:
    return [end for marked_id, end in marks if marked_id == topic_id]
