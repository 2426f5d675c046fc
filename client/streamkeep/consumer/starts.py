"""Where reading begins: what a caller names, as an offset of each partition."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

from streamkeep.client import Client
from streamkeep.consumer.partition_reader import BEGINNING
from streamkeep.leader_calls import may_change
from streamkeep.offsets import AtTime, Isolation, OffsetQuestion, list_offsets
from streamkeep.topic_partition import TopicPartition
from streamkeep.user_values import whole_number
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1.broker_pb2 import ListedOffset

LOG_START_PATIENCE_S = 2.0
"""An election takes less."""

Start = Literal["earliest", "latest", "committed"] | int | AtTime
"""Where to begin: the log start, the end, where the consumer's group is, an offset, or a time (the end, if no
record is as late)."""


async def find_starts(
    client: Client, starts: Mapping[TopicPartition, Start], *, timeout_s: float, isolation: Isolation
) -> dict[TopicPartition, int]:
    """Each start as an offset. ValueError for what is no start; raises why one could not be found.

    BEGINNING where the log start was asked for and no leader has told it soon: one partition without a leader
    must not keep all the others from being read.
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
    # Asked before the times are: what is written between the two questions must not be skipped.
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
    """What the leaders answer; -1 where no record is as late as asked."""
    answers = await list_offsets(client, questions, timeout_s=timeout_s, isolation=isolation)
    return {topic_partition: _offset(answer) for topic_partition, answer in answers.items()}


def _checked(start: Start) -> Start:
    if isinstance(start, AtTime) or (isinstance(start, str) and start in ("earliest", "latest")):
        return start
    if start == "committed":
        raise ValueError("a consumer without a group has no place: Consumer(..., group='name')")
    offset = whole_number(start)
    if offset is None:
        raise ValueError(f"start is 'earliest', 'latest', an offset or AtTime(ms), not {start!r}")
    if offset < 0:
        raise ValueError(f"an offset is never negative, but {offset} is")
    return offset


def _beginning(
    client: Client, topic_partition: TopicPartition, answer: ListedOffset | StreamkeepError
) -> int:
    if may_change(client, topic_partition, answer):
        return BEGINNING
    return _offset(answer)


def _offset(answer: ListedOffset | StreamkeepError) -> int:
    if isinstance(answer, StreamkeepError):
        raise answer
    return answer.offset
