"""Changes the rates of moves in progress, and keeps them in step with Kafka's replication throttles."""

from __future__ import annotations

from collections.abc import Iterator

from streamkeep_common.image import ClusterImage, PartitionImage
from streamkeep_common.image.throttles import move_rates
from streamkeep_coordinator.metadata.partition_changes import placement_record
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord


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


def _changed_shares(before: ClusterImage, after: ClusterImage) -> Iterator[tuple[PartitionImage, int, int]]:
    old, new = move_rates(before), move_rates(after)
    for move in old | new:
        partition, rates = after.partition(*move), (old.get(move, 0), new.get(move, 0))
        if partition and partition.adding_replicas and rates[1] not in (rates[0], partition.move_rate_bytes):
            yield partition, *rates
