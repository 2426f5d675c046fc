"""Makes sure that a group which starts or resets at "latest" misses nothing once a member has joined.

Each owner of a partition looks up its end after it has joined, so only a committed offset holds for all.
"""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.consumer.group.starts import GivenStarts
from streamkeep.consumer.starts import ask_offsets, find_starts
from streamkeep.groups.offsets import CommittedOffset, fetch_offsets
from streamkeep.offsets import AtTime, OffsetQuestion
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError, UnknownGroupError

_UNNOTICED_MS = 60_000
"""For how long a member may have gone on committing before it would have noticed a new partition."""


class StartOffsets:
    """The committed offsets of a group in the partitions of `topic_ids`."""

    def __init__(self, client: Client, group: str, topic_ids: Mapping[TopicPartition, bytes]) -> None:
        self._client, self._group, self._topic_ids = client, group, topic_ids
        self._timeout_s = client.request_timeout_s
        self._needed: dict[TopicPartition, range] = {}
        """The partitions that have yet to get an offset, and the offsets that count."""

    async def of_added_partitions(self) -> GivenStarts:
        """Start the partitions that were added while no member read their topic where the group left off."""
        stored = await self._stored()
        starts: dict[TopicPartition, AtTime] = {}
        for topic in dict.fromkeys(each.topic for each in stored):
            old = {each.partition: it.commit_time_ms for each, it in stored.items() if each.topic == topic}
            oldest_ms, count = min(old.values()), max(old) + 1
            added = [each for each in self._topic_ids if each.topic == topic and each.partition >= count]
            if added and not await self._is_read_since(topic, oldest_ms):
                starts |= dict.fromkeys(added, AtTime(max(0, oldest_ms - _UNNOTICED_MS)))
        found = await find_starts(self._client, starts, timeout_s=self._timeout_s, isolation="read_committed")
        return {(self._topic_ids[each], each.partition): offset for each, offset in found.items()}

    async def _is_read_since(self, topic: str, time_ms: int) -> bool:
        """Such a member notices new partitions itself, and may still be committing a new group's starts."""
        async with ClusterAdmin(self._client) as admin:
            group = (await admin.describe_groups([self._group])).values_or_raise()[self._group]
        return any(it.joined_ms <= time_ms and topic in it.subscription.topics for it in group.members)

    async def expect(self, *, starts: bool, resets: bool) -> None:
        """Find the partitions whose owners have yet to commit their `starts` or `resets`."""
        stored = await self._stored()
        asked = [each for each in self._topic_ids if (resets if each in stored else starts)]
        ends = await self._ask(asked, "latest")  # No owner can begin while a leader is away.
        firsts = await self._ask([each for each in asked if each in stored], "earliest")
        for each in asked:
            if each not in stored:
                self._needed[each] = range(2**63)
            elif stored[each].offset < firsts[each]:
                self._needed[each] = range(firsts[each], 2**63)
            elif stored[each].offset > ends[each]:
                self._needed[each] = range(stored[each].offset)

    async def missing(self) -> list[TopicPartition]:
        """Return those of the expected partitions that still lack their offset."""
        for each, committed in (await self._stored() if self._needed else {}).items():
            if committed.offset in self._needed.get(each, ()):
                del self._needed[each]
        return list(self._needed)

    async def _ask(
        self, partitions: list[TopicPartition], question: OffsetQuestion
    ) -> dict[TopicPartition, int]:
        questions = dict.fromkeys(partitions, question)
        return await ask_offsets(
            self._client, questions, timeout_s=self._timeout_s, isolation="read_uncommitted"
        )

    async def _stored(self) -> dict[TopicPartition, CommittedOffset]:
        stored = (await fetch_offsets(self._client, {self._group: []}, timeout_s=self._timeout_s))[
            self._group
        ]
        if isinstance(stored, UnknownGroupError):
            return {}
        if isinstance(stored, StreamkeepError):
            raise stored
        return {each: offset for each, offset in stored.items() if each in self._topic_ids}
