"""Finds the offset at which a group member starts to read a partition: the committed offset or, if there is
none, the position given by the consumer's `start` option.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import timedelta

from streamkeep._cluster.client import Client
from streamkeep.consumer.options import GroupStart
from streamkeep.consumer.partition_reader import BEGINNING
from streamkeep.groups.membership import AssignedPartition
from streamkeep.groups.offsets import fetch_offsets
from streamkeep.offsets import AtTime, Isolation, list_offsets
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import (
    OffsetOutOfRangeError,
    StreamkeepError,
    UnknownGroupError,
    UnknownTopicError,
)
from streamkeep_common.limits import TOPIC_ID_PREFIX_BYTES
from streamkeep_common.seams.clock import Clock
from streamkeep_proto.v1.broker_pb2 import ListedOffset

GivenStarts = Mapping[tuple[bytes, int], int]
"""Offsets that replace the `start` option, by topic id and partition."""


def no_offset(group: str, topic_partition: TopicPartition) -> StreamkeepError:
    """Return the error for a partition without a committed offset when the consumer has start="error"."""
    return OffsetOutOfRangeError(
        f"group '{group}' has no committed offset for {topic_partition}, and start is 'error'"
    )


def ago_ms(duration: timedelta, clock: Clock) -> int:
    """Return the time `duration` ago, in ms since 1970-01-01 UTC."""
    return max(0, clock.now_ms() - round(duration.total_seconds() * 1_000))


class GroupStarts:
    """Finds the start offsets of the partitions that are assigned to one subscription.

    A partition without a committed offset follows the `start` option, unless it was created after the
    consumer subscribed. It is then read from its beginning.
    """

    def __init__(
        self, client: Client, group: str, start: GroupStart, isolation: Isolation, given: GivenStarts
    ) -> None:
        self._client = client
        self._given = given
        self._group = group
        self._start = start
        self._isolation = isolation
        self._began_at_index: float = float("inf")
        self._partitions: dict[bytes, int] = {}
        """The partition count of each topic, by topic id, when this member was first assigned one of its
        partitions.
        """

    async def begin(self) -> None:
        """Record the current position in the metadata log, so that topics created later can be recognized and
        read from their beginnings. Call this before the first partitions are assigned.
        """
        if self._start != "earliest" and await self._client.metadata.refresh(at_once=True) is None:
            self._began_at_index = self._client.metadata.view.metadata_index

    async def find(
        self, gained: Mapping[TopicPartition, AssignedPartition], *, timeout_s: float
    ) -> dict[TopicPartition, int | StreamkeepError]:
        """Return the start offset of each newly assigned partition, or an error. BEGINNING stands for the log
        start offset.

        A partition is omitted, and should be retried, if its topic is not yet in the client's metadata or its
        leader has not responded.
        """
        names = dict.fromkeys(each.topic for each in gained)
        topics = await self._client.metadata.topics(names, timeout_s=timeout_s)
        found: dict[TopicPartition, int | StreamkeepError] = {}
        new, without_offset = [], []
        for each, given in gained.items():
            topic = topics[each.topic]
            if isinstance(topic, StreamkeepError) or topic.topic_id != given.topic_id:
                continue
            if each.partition >= len(topic.partitions):
                continue
            known = self._partitions.setdefault(topic.topic_id, len(topic.partitions))
            if given.committed is not None:
                found[each] = given.committed.offset
            elif (given.topic_id, each.partition) in self._given:
                found[each] = self._given[given.topic_id, each.partition]
            elif self._start == "earliest":
                found[each] = BEGINNING
            elif self._is_new(each, given.topic_id, known):
                new.append(each)
            elif self._start == "error":
                found[each] = no_offset(self._group, each)
            else:
                without_offset.append(each)
        firsts = await list_offsets(self._client, dict.fromkeys(new, "earliest"), timeout_s=timeout_s)
        return found | _settled(firsts) | await self._ask(without_offset, timeout_s=timeout_s)

    def _is_new(self, topic_partition: TopicPartition, topic_id: bytes, known: int) -> bool:
        """Return whether the partition was created after the consumer subscribed. Such a partition is read
        from its beginning, because starting at its end would skip the records written before the group
        noticed it.
        """
        made_at_index = int.from_bytes(topic_id[TOPIC_ID_PREFIX_BYTES:])
        return topic_partition.partition >= known or made_at_index > self._began_at_index

    async def _ask(
        self, without_offset: list[TopicPartition], *, timeout_s: float
    ) -> dict[TopicPartition, int | StreamkeepError]:
        """Look up the start offsets of partitions without a committed offset: their end offsets, or the
        offsets at their topics' start times.

        A partition with no record that recent starts at its end. The end offsets are looked up first, so that
        records written between the two lookups are not skipped.
        """
        if not without_offset:
            return {}
        times_ms = await self._start_times_ms({each.topic for each in without_offset}, timeout_s=timeout_s)
        if isinstance(times_ms, StreamkeepError):
            return _settled(dict.fromkeys(without_offset, times_ms))
        ends = await list_offsets(
            self._client,
            dict.fromkeys(without_offset, "latest"),
            timeout_s=timeout_s,
            isolation=self._isolation,
        )
        answers = dict(ends)
        if asked := {each: AtTime(times_ms[each.topic]) for each in without_offset if each.topic in times_ms}:
            answers |= await list_offsets(self._client, asked, timeout_s=timeout_s, isolation=self._isolation)
        return _settled(
            {
                each: answer if isinstance(answer, StreamkeepError) or answer.offset >= 0 else ends[each]
                for each, answer in answers.items()
            }
        )

    async def _start_times_ms(
        self, topics: set[str], *, timeout_s: float
    ) -> dict[str, int] | StreamkeepError:
        """Return the time from which to read each topic, unless that is its end.

        A group that has offsets in a topic has been reading it since the oldest of their commits at least. So
        it misses nothing in a partition that was added while it was down.
        """
        found = (await fetch_offsets(self._client, {self._group: ()}, timeout_s=timeout_s))[self._group]
        if isinstance(found, UnknownGroupError):
            found = {}
        if isinstance(found, StreamkeepError):
            return found
        times_ms: dict[str, int] = {}
        if isinstance(self._start, timedelta):
            times_ms = dict.fromkeys(topics, ago_ms(self._start, self._client.clock))
        for (topic, _), committed in found.items():
            if topic in topics and (time_ms := committed.commit_time_ms):
                times_ms[topic] = min(time_ms, times_ms.get(topic, time_ms))
        return times_ms


def _settled(
    answers: Mapping[TopicPartition, ListedOffset | StreamkeepError],
) -> dict[TopicPartition, int | StreamkeepError]:
    """Return the results of an offset lookup that need no retry: offsets and permanent errors. Partitions of
    a deleted topic are omitted, because the group revokes them.
    """
    found: dict[TopicPartition, int | StreamkeepError] = {}
    for each, answer in answers.items():
        if not isinstance(answer, StreamkeepError):
            found[each] = answer.offset
        elif not (answer.retriable or isinstance(answer, UnknownTopicError)):
            found[each] = answer
    return found
