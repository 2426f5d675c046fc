"""Requests to partition leaders: list offsets, delete records and describe producers."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal, NamedTuple

from streamkeep._cluster.client import Client
from streamkeep._cluster.routing import Asked, ask_leaders
from streamkeep._program.user_values import time_to_read_from
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import NotLeaderError, StreamkeepError
from streamkeep_common.methods import DELETE_RECORDS, DESCRIBE_PRODUCERS, LIST_OFFSETS
from streamkeep_proto.v1.broker_pb2 import (
    BY_TIMESTAMP,
    COMPACTED_END,
    EARLIEST,
    EPOCH_END,
    LATEST,
    MAX_TIMESTAMP,
    READ_COMMITTED,
    READ_UNCOMMITTED,
    DeletedRecords,
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DescribeProducersRequest,
    DescribeProducersResponse,
    IsolationLevel,
    ListedOffset,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    OffsetPosition,
)


class AtTime(NamedTuple):
    """Selects the first record, in offset order, whose timestamp is at least this (ms since 1970-01-01
    UTC)."""

    timestamp_ms: int


OffsetQuestion = Literal["earliest", "latest", "max_timestamp"] | AtTime
"""Which offset to list: the log start; the high watermark, which is the next offset to become readable;
the first record with the greatest timestamp; or the first record at or after a time."""

Isolation = Literal["read_committed", "read_uncommitted"]
"""Whether a reader stops at the last stable offset and drops aborted records, or reads everything up to the
high watermark."""

_LEVELS = {"read_committed": READ_COMMITTED, "read_uncommitted": READ_UNCOMMITTED}
_POSITIONS = {"earliest": EARLIEST, "latest": LATEST, "max_timestamp": MAX_TIMESTAMP}


def isolation_level(isolation: Isolation) -> IsolationLevel.ValueType:
    """Return the protocol's value for an isolation level. Raises ValueError for an unknown level."""
    if isolation not in _LEVELS:
        raise ValueError(f"isolation must be read_committed or read_uncommitted, not {isolation!r}")
    return _LEVELS[isolation]


async def list_offsets(
    client: Client,
    questions: Mapping[TopicPartition, OffsetQuestion],
    *,
    timeout_s: float,
    isolation: Isolation = "read_uncommitted",
    skip_markers: bool = False,
) -> dict[TopicPartition, ListedOffset | StreamkeepError]:
    """Return the requested offset, or an error, for each partition. Retriable errors are retried for
    `timeout_s`.

    Except for "earliest", an offset is returned only after the broker is confirmed to be still the leader, so
    it reflects every record that was acknowledged before the call. With `skip_markers`, "latest" ignores
    trailing transaction markers. Raises ValueError for an invalid `OffsetQuestion`.
    """
    questions = {each: _checked(question) for each, question in questions.items()}
    if skip_markers and isolation != "read_uncommitted":
        raise ValueError("skip_markers needs isolation='read_uncommitted'")
    level = IsolationLevel.ISOLATION_UNSPECIFIED if skip_markers else isolation_level(isolation)

    async def ask(address: str, asked: list[Asked[OffsetQuestion]], call_s: float) -> Sequence[ListedOffset]:
        request = ListOffsetsRequest(partitions=map(_listed, asked), isolation=level)
        response = await client.call_broker(address, LIST_OFFSETS, request, timeout_s=call_s)
        await _check_leadership(client, response, [each for each in asked if each.question != "earliest"])
        return response.offsets

    return await ask_leaders(client, questions, ask, timeout_s=timeout_s)


async def confirmed_ends(client: Client, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
    """Return each partition's high watermark, which is guaranteed to cover every record acknowledged before
    the call. Use it to decide how far to read when restoring state.

    Raises a partition's error if its lookup does not succeed within the client's request timeout.
    """
    questions: dict[TopicPartition, OffsetQuestion] = dict.fromkeys(partitions, "latest")
    ends = {}
    for each, answer in (await list_offsets(client, questions, timeout_s=client.request_timeout_s)).items():
        if isinstance(answer, StreamkeepError):
            raise answer
        ends[each] = answer.offset
    return ends


async def epoch_end(client: Client, topic_partition: TopicPartition, epoch: int) -> int:
    """Return the offset at which the records of later leader epochs begin, or else the end of the log.

    Raises the partition's error if the lookup does not succeed within the client's request timeout.
    """
    return await _offset_at(client, topic_partition, EPOCH_END, epoch)


async def compacted_end(client: Client, topic_partition: TopicPartition) -> int:
    """Return the offset below which the leader has compacted its log. Raises as `epoch_end` does."""
    return await _offset_at(client, topic_partition, COMPACTED_END)


async def _offset_at(
    client: Client, topic_partition: TopicPartition, position: OffsetPosition.ValueType, epoch: int = 0
) -> int:
    async def ask(address: str, asked: list[Asked[None]], call_s: float) -> Sequence[ListedOffset]:
        (item,) = asked
        request = ListOffsetsRequest(isolation=READ_UNCOMMITTED)
        request.partitions.add(
            topic_id=item.topic_id,
            partition=topic_partition.partition,
            leader_epoch=item.leader_epoch,
            position=position,
            epoch=epoch,
        )
        return (await client.call_broker(address, LIST_OFFSETS, request, timeout_s=call_s)).offsets

    answers = await ask_leaders(client, {topic_partition: None}, ask, timeout_s=client.request_timeout_s)
    if isinstance(answer := answers[topic_partition], StreamkeepError):
        raise answer
    return answer.offset


async def _check_leadership(
    client: Client, response: ListOffsetsResponse, asked: list[Asked[OffsetQuestion]]
) -> None:
    """Raise a retriable error if the offsets may come from a leader that was replaced."""
    if asked and response.leadership_unconfirmed:
        # The broker's followers have confirmed its leadership, but only the coordinators would know of a
        # forced election. Wait briefly for fresh metadata from them.
        await client.metadata.learn((item.topic_partition for item in asked), force=True)
        _check_leaders_unchanged(client, asked)


def _check_leaders_unchanged(client: Client, asked: list[Asked[OffsetQuestion]]) -> None:
    """Raise NotLeaderError if the metadata shows that a partition's leader has changed since it was asked for
    an offset. The old leader's end offset may be behind the new leader's.
    """
    view = client.metadata.view
    for item in (item for item in asked if view.knows(item.topic_partition)):
        topic, number = item.topic_partition
        if view.topics[topic].partition(number).leader_epoch > item.leader_epoch:
            raise NotLeaderError(f"the leader of {item.topic_partition} has changed")


async def delete_records(
    client: Client, before_offsets: Mapping[TopicPartition, int], *, timeout_s: float
) -> dict[TopicPartition, DeletedRecords | StreamkeepError]:
    """Delete the records before the given offset in each partition, and return its new log start offset or an
    error. Retriable errors are retried for `timeout_s`.
    """

    async def ask(address: str, asked: list[Asked[int]], call_s: float) -> Sequence[DeletedRecords]:
        partitions = [
            DeleteRecordsPartition(
                topic_id=item.topic_id, partition=item.topic_partition.partition, before_offset=item.question
            )
            for item in asked
        ]
        # The broker's timeout is shorter than the call's, so that per-partition results still arrive.
        request = DeleteRecordsRequest(partitions=partitions, timeout_ms=max(1, round(call_s * 800)))
        return (await client.call_broker(address, DELETE_RECORDS, request, timeout_s=call_s)).partitions

    return await ask_leaders(client, before_offsets, ask, timeout_s=timeout_s)


async def describe_producers(
    client: Client, topic_partition: TopicPartition, *, timeout_s: float, open_transactions_only: bool = False
) -> DescribeProducersResponse | StreamkeepError:
    """Return the producers of a partition, or an error. Retriable errors are retried for `timeout_s`."""

    async def ask(
        address: str, asked: list[Asked[None]], call_s: float
    ) -> Sequence[DescribeProducersResponse]:
        (item,) = asked
        request = DescribeProducersRequest(
            topic_id=item.topic_id,
            partition=item.topic_partition.partition,
            leader_epoch=item.leader_epoch,
            open_transactions_only=open_transactions_only,
        )
        return [await client.call_broker(address, DESCRIBE_PRODUCERS, request, timeout_s=call_s)]

    return (await ask_leaders(client, {topic_partition: None}, ask, timeout_s=timeout_s))[topic_partition]


def _checked(question: OffsetQuestion) -> OffsetQuestion:
    if isinstance(question, AtTime):
        return AtTime(time_to_read_from(question.timestamp_ms))
    if question not in _POSITIONS:
        known = ", ".join(map(repr, _POSITIONS))
        raise ValueError(f"the offset to list must be {known} or AtTime(ms), not {question!r}")
    return question


def _listed(asked: Asked[OffsetQuestion]) -> ListOffsetsPartition:
    partition = ListOffsetsPartition(
        topic_id=asked.topic_id, partition=asked.topic_partition.partition, leader_epoch=asked.leader_epoch
    )
    if isinstance(asked.question, AtTime):
        partition.position, partition.timestamp_ms = BY_TIMESTAMP, asked.question.timestamp_ms
    else:
        partition.position = _POSITIONS[asked.question]
    return partition
