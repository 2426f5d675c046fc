"""The result type and helpers for partition reassignments and leader elections."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TypeVar

from streamkeep.admin.outcomes import in_portions
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.limits import MAX_MOVES_PER_REQUEST
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.coordinator_pb2 import (
    ElectionOutcome,
    PartitionTarget,
    ReassignmentOutcome,
    TopicInfo,
    TopicPartitionName,
)

N = TypeVar("N", PartitionTarget, TopicPartitionName)
M = TypeVar("M", ReassignmentOutcome, ElectionOutcome)


@dataclass(frozen=True, slots=True)
class Reassignment:
    """A reassignment in progress. It completes when all `target` replicas are in sync (`isr`).

    The brokers in `adding` are copying the partition, and those in `removing` drop it on completion.
    `rate_bytes` limits each copy, and is 0 if the move has no limit of its own.
    """

    topic_partition: TopicPartition
    leader: int
    target: tuple[int, ...]
    adding: tuple[int, ...]
    removing: tuple[int, ...]
    isr: tuple[int, ...]
    rate_bytes: int = 0


async def in_partition_portions(
    named: Sequence[N], change: Callable[[Sequence[N]], Awaitable[Iterable[M]]], outcome: type[M]
) -> list[M]:
    """Send a change for many partitions in as many requests as the limit per request requires. See
    `in_portions` for how errors are reported.
    """

    def refused(each: N, error: errors_pb2.Error) -> M:
        return outcome(topic=each.topic, partition=each.partition, error=error)

    return await in_portions(named, change, refused, at_a_time=MAX_MOVES_PER_REQUEST)


def partition_names(topic_partitions: Iterable[tuple[str, int]]) -> list[TopicPartitionName]:
    return [TopicPartitionName(topic=topic, partition=partition) for topic, partition in topic_partitions]


def reassignments_of(topic: TopicInfo) -> Iterator[Reassignment]:
    for partition in topic.partitions:
        removing = tuple(partition.removing_replicas)
        if partition.adding_replicas or removing:
            yield Reassignment(
                topic_partition=TopicPartition(topic.name, partition.partition),
                leader=partition.leader,
                target=tuple(each for each in partition.replicas if each not in removing),
                adding=tuple(partition.adding_replicas),
                removing=removing,
                isr=tuple(partition.isr),
                rate_bytes=partition.move_rate_bytes,
            )
