"""Checks that an application's repartition topics hold exactly the records that it has sent and not yet read.

Each commit marks where their partitions end. The marks are stored with the copies of the offsets, because an
offset's metadata is too small for them. Many tasks write each partition, so its mark is the greatest of all
copies. A new commit would hide a difference, so a session checks all partitions before it starts any task.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.consumer.consumer import Consumer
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
        for each in self._partitions:
            topic = await self._client.metadata.topic(each.topic, timeout_s=self._client.request_timeout_s)
            own_id = identity(topic.origin_id)
            self._sent.setdefault(each.topic, (own_id, {}))
            if each in group and not is_own(group[each]):
                continue
            position = firsts[each]
            if each in earlier:
                position = group[each].offset
            elif each in current and current[each].topic_id == topic.origin_id:
                position = current[each].offset
            marks = [it for copy in current.values() if (it := _mark(copy, each))]
            if self._added.get(each.topic) != own_id and any(it != own_id for it, _ in marks):
                return f"{each.topic} is not the topic that had their repartitioned records"
            sent = max((end for it, end in marks if it == own_id), default=0)
            if sent > ends[each] or (sent > position and sent in skipped(topic.mirror, each.partition)):
                return f"{each} is older than they are, and lacks records below offset {sent}"
            if firsts[each] > position:
                return f"{each} has lost the unread records from offset {position} to {firsts[each]}"
            # An input that the program no longer reads may have the greatest mark.
            marks = [it for copy in copies.values() if (it := _mark(copy, each))]
            known = max([position, *(end for it, end in marks if it == own_id)])
            if is_all_marked and await has_records(self._client, each, range(known, stable[each])):
                return f"{each} is newer than they are, with records from offset {known} on"
        return ""


def _mark(copy: Copy, partition: TopicPartition) -> tuple[str, int] | None:
    if not copy.sent or partition.topic not in copy.sent:
        return None
    topic_id, ends = copy.sent[partition.topic]
    return topic_id, ends.get(partition.partition, 0)
