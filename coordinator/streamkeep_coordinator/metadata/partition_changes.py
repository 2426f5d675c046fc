"""Builds the records that change partitions' leaders, ISRs and replica placement.

All leader and ISR changes of a topic share one record. To stay small, that record stores each distinct
combination of leader and ISR only once.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count
from typing import NamedTuple

from streamkeep_common.image import LeaderAndIsr, PartitionImage
from streamkeep_common.image.records import to_partition_record
from streamkeep_proto.v1.metadata_pb2 import (
    MetadataRecord,
    PartitionChangesRecord,
    PartitionPlacementRecord,
    PartitionStanding,
)


class Change(NamedTuple):
    """A partition and its next leader and ISR. `new_leader_epoch` forces a new leader epoch."""

    partition: PartitionImage
    leader_and_isr: LeaderAndIsr
    new_leader_epoch: bool = False


def partition_change_records(topic_id: bytes, changes: Sequence[Change]) -> Iterator[MetadataRecord]:
    """Yield the metadata record for one topic's leader and ISR changes, or nothing if there are no changes.

    `changes` must be sorted by partition. Every change increments its partition's epoch, even if the leader
    and ISR stay the same.
    """
    if changes:
        yield MetadataRecord(partition_changes=_columns(topic_id, changes))


class PartitionChanges:
    """Collects one command's changes to partitions of any topics, with at most one change per partition."""

    def __init__(self) -> None:
        self._changes: dict[bytes, dict[int, Change]] = {}
        self._placements: dict[tuple[bytes, int], MetadataRecord] = {}

    def __contains__(self, partition: PartitionImage) -> bool:
        return (
            partition.partition in self._changes.get(partition.topic_id, ())
            or (partition.topic_id, partition.partition) in self._placements
        )

    @property
    def placements(self) -> int:
        """The number of partitions whose replicas or directories change."""
        return len(self._placements)

    def add(self, change: Change) -> None:
        """Add a leader or ISR change for a partition that has no change yet."""
        assert change.partition not in self, "the partition already has a change"
        self._changes.setdefault(change.partition.topic_id, {})[change.partition.partition] = change

    def place(self, partition: PartitionImage, record: MetadataRecord) -> None:
        """Add a record that changes a partition's replicas or log directories.

        No other change may have been added for that partition.
        """
        assert partition not in self, "the partition already has a change"
        self._placements[partition.topic_id, partition.partition] = record

    def records(self) -> list[MetadataRecord]:
        records: list[MetadataRecord] = []
        for topic_id, changes in self._changes.items():
            records += partition_change_records(topic_id, [changes[number] for number in sorted(changes)])
        return records + list(self._placements.values())


def placement_record(partition: PartitionImage) -> MetadataRecord:
    """Return a record of the partition's full state: replicas, directories, leader and ISR."""
    record = PartitionPlacementRecord(partition=to_partition_record(partition))
    return MetadataRecord(partition_placement=record)


def _columns(topic_id: bytes, changes: Sequence[Change]) -> PartitionChangesRecord:
    numbers = count()
    indexes: dict[LeaderAndIsr, int] = {}
    for change in changes:
        if change.leader_and_isr not in indexes:
            indexes[change.leader_and_isr] = next(numbers)
    return PartitionChangesRecord(
        topic_id=topic_id,
        partitions=[each.partition.partition for each in changes],
        standing_indexes=[indexes[each.leader_and_isr] for each in changes],
        leader_epochs=[_leader_epoch(each) for each in changes],
        partition_epochs=[each.partition.partition_epoch + 1 for each in changes],
        standings=[PartitionStanding(**leader_and_isr._asdict()) for leader_and_isr in indexes],
    )


def _leader_epoch(change: Change) -> int:
    """Return the next leader epoch, which increases whenever the leader changes, even to no leader."""
    partition, leader_and_isr, new_leader_epoch = change
    return partition.leader_epoch + (new_leader_epoch or leader_and_isr.leader != partition.leader)
