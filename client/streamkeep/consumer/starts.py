"""Resolves start positions, such as "earliest", "latest" or a time, to partition offsets."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

from streamkeep._cluster.client import Client
from streamkeep._cluster.routing import may_succeed_later
from streamkeep._program.user_values import whole_number
from streamkeep.consumer.partition_reader import BEGINNING
from streamkeep.offsets import AtTime, Isolation, OffsetQuestion, list_offsets
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1.broker_pb2 import ListedOffset

LOG_START_PATIENCE_S = 2.0
"""The timeout for asking partition leaders which offset "earliest" stands for. It is normally long enough for
a leaderless partition to elect a leader.
"""

Start = Literal["earliest", "latest", "committed"] | int | AtTime
"""Where to start reading: the log start, the end, the group's committed offset, a given offset, or a time
(the end, if no record is that recent)."""


async def find_starts(
    client: Client, starts: Mapping[TopicPartition, Start], *, timeout_s: float, isolation: Isolation
) -> dict[TopicPartition, int]:
    """Resolve each partition's start position, such as "latest" or a time, to an offset.

    Raises ValueError for an invalid start, or the error of a lookup. If a leader does not respond in time,
    "earliest" resolves to the placeholder BEGINNING, so that one leaderless partition does not block the
    others. The caller must already have resolved "committed".
    """
    starts = {topic_partition: _checked(start) for topic_partition, start in starts.items()}
    begun = [topic_partition for topic_partition, start in starts.items() if start == "earliest"]
    first = await list_offsets(
        client, dict.fromkeys(begun, "earliest"), timeout_s=min(timeout_s, LOG_START_PATIENCE_S)
    )
    found = {
        topic_partition: _beginning(client, topic_partition, answer)
        for topic_partition, answer in first.items()
    }
    asked = {
        topic_partition: start
        for topic_partition, start in starts.items()
        if not isinstance(start, int) and start != "committed" and topic_partition not in found
    }
    timed: dict[TopicPartition, OffsetQuestion] = {
        topic_partition: "latest" for topic_partition, start in asked.items() if isinstance(start, AtTime)
    }
    # Look up the ends before the times, so that records written between the two lookups are not skipped.
    ends = await ask_offsets(client, timed, timeout_s=timeout_s, isolation=isolation)
    found.update(await ask_offsets(client, asked, timeout_s=timeout_s, isolation=isolation))
    found.update({each: end for each, end in ends.items() if found[each] < 0})
    return {
        topic_partition: start if isinstance(start, int) else found[topic_partition]
        for topic_partition, start in starts.items()
    }


async def ask_offsets(
    client: Client,
    questions: Mapping[TopicPartition, OffsetQuestion],
    *,
    timeout_s: float,
    isolation: Isolation,
) -> dict[TopicPartition, int]:
    """Look up an offset in each partition at its leader, and raise the error of any lookup that fails. A
    lookup by time gives -1 if the partition has no record that recent.
    """
    answers = await list_offsets(client, questions, timeout_s=timeout_s, isolation=isolation)
    return {topic_partition: _offset(answer) for topic_partition, answer in answers.items()}


def _checked(start: Start) -> Start:
    if isinstance(start, AtTime) or (isinstance(start, str) and start in ("earliest", "latest")):
        return start
    if start == "committed":
        raise ValueError("start='committed' needs a group; pass Consumer(..., group='name')")
    offset = whole_number(start)
    if offset is None:
        raise ValueError(f"start must be 'earliest', 'latest', an offset or AtTime(ms), not {start!r}")
    if offset < 0:
        raise ValueError(f"an offset must not be negative, got {offset}")
    return offset


def _beginning(
    client: Client, topic_partition: TopicPartition, answer: ListedOffset | StreamkeepError
) -> int:
    if isinstance(answer, StreamkeepError) and may_succeed_later(client, topic_partition, answer):
        return BEGINNING
    return _offset(answer)


def _offset(answer: ListedOffset | StreamkeepError) -> int:
    if isinstance(answer, StreamkeepError):
        raise answer
    return answer.offset
