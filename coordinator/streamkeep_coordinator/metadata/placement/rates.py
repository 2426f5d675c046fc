"""Changes the rates of moves in progress, and keeps them in step with Kafka's replication throttles."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from streamkeep_common.image import ClusterImage, ImageDelta, PartitionImage
from streamkeep_common.image.throttles import move_rates
from streamkeep_coordinator.metadata.partition_changes import placement_record
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord

MAX_RESHARED = 5_000
"""How many rates may accompany another change, so that its entry still fits in a message."""


def with_rate(partition: PartitionImage, rate_bytes: int) -> MetadataRecord:
    """Return the record that gives a move another rate, or no limit if it is 0. Nothing is copied again."""
    changed = partition._replace(move_rate_bytes=rate_bytes, partition_epoch=partition.partition_epoch + 1)
    return placement_record(changed)


def follow_throttles(before: ClusterImage, after: ClusterImage) -> list[MetadataRecord]:
    """Return the records that give moves their new rates, after throttles were set, changed or deleted."""
    return [with_rate(partition, new) for partition, _, new in _changed_shares(before, after)]


def share_throttles(before: ClusterImage, after: ClusterImage) -> list[MetadataRecord]:
    """Return the records that divide the throttles anew, after moves have started or were cancelled.

    A move that was given a rate of its own keeps it.
    """
    changed = _changed_shares(before, after)
    return [with_rate(partition, new) for partition, old, new in changed if partition.move_rate_bytes == old]


def reshare_throttles(before: ClusterImage, after: ClusterImage, delta: ImageDelta) -> list[MetadataRecord]:
    """Return the records that keep the throttles divided among the moves that continue through any change,
    such as another move's end, an election or a topic's deletion.
    """

    def was_copying(partition: PartitionImage) -> bool:
        earlier = before.partition(partition.topic_id, partition.partition)
        return earlier is not None and bool(earlier.adding_replicas)

    touched = chain(delta.changed_partitions, *(topic.partitions for topic in delta.removed_topics))
    if not any(each.adding_replicas or was_copying(each) for each in touched):
        return []
    return [
        with_rate(partition, new)
        for partition, old, new in _changed_shares(before, after)
        if partition.move_rate_bytes == old and was_copying(partition)
    ][:MAX_RESHARED]


def _changed_shares(before: ClusterImage, after: ClusterImage) -> Iterator[tuple[PartitionImage, int, int]]:
    old, new = move_rates(before), move_rates(after)
    for move in old | new:
        partition, rates = after.partition(*move), (old.get(move, 0), new.get(move, 0))
        if partition and partition.adding_replicas and rates[1] not in (rates[0], partition.move_rate_bytes):
            yield partition, *rates
