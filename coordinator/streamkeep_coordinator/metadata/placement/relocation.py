"""Assigns a new directory on the same broker to replicas whose log directory is lost.

A replica is relocated only while the partition has a leader from which it can copy the data. Until then it
keeps its old directory, because that disk may return and hold the only surviving copy.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from streamkeep_common.image import ClusterImage, LeaderAndIsr, PartitionImage
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.find import current_broker
from streamkeep_coordinator.metadata.limits import MAX_PLACEMENTS_PER_ENTRY
from streamkeep_coordinator.metadata.members import has_directory
from streamkeep_coordinator.metadata.partition_changes import (
    Change,
    PartitionChanges,
    placement_record,
)
from streamkeep_coordinator.metadata.placement.placement import Placement
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord


def relocate_replicas(image: ClusterImage, broker_id: int, broker_epoch: int) -> Decision[int]:
    """Assign new log directories to a broker's replicas whose directory is lost.

    One call handles as many replicas as fit in one metadata log entry, and its result is their number. Call
    it again until the result is 0.
    """
    broker = current_broker(image, broker_id, broker_epoch)
    draft = Draft(image)
    if not broker.directory_ids:
        return draft.decide(0)
    placement = Placement(image)
    lost = list(islice(_lost_replicas(image, broker_id), MAX_PLACEMENTS_PER_ENTRY))
    draft.write(*(_elsewhere(partition, broker_id, placement.directory(broker)) for partition in lost))
    return draft.decide(len(lost))


def _lost_replicas(image: ClusterImage, broker_id: int) -> Iterator[PartitionImage]:
    for topic in image.topics_of(broker_id):
        for partition in topic.partitions:
            if (
                partition.leader
                and broker_id in partition.replicas
                and broker_id not in partition.isr + partition.elr
                and not has_directory(image, partition, broker_id)
            ):
                yield partition


def with_directories(image: ClusterImage, partition: PartitionImage, placement: Placement) -> PartitionImage:
    """Return the partition with a new log directory for each replica whose directory is lost, if possible.

    Pass the same `placement` for all partitions of one command, so that they are spread across directories.
    """
    directories = list(partition.directory_ids)
    for at, member in enumerate(partition.replicas):
        broker = image.brokers.get(member)
        if broker is not None and broker.directory_ids and directories[at] not in broker.directory_ids:
            directories[at] = placement.directory(broker)
    return partition._replace(directory_ids=tuple(directories))


def record_unclean_leader(
    partition: PartitionImage, placed: PartitionImage, leader_and_isr: LeaderAndIsr, changes: PartitionChanges
) -> None:
    """Add an election's result to `changes`, along with new log directories for replicas that lost theirs.

    `placed` is a copy of `partition` in which the lost directories have been replaced.
    """
    if placed.directory_ids == partition.directory_ids:
        changes.add(Change(partition, leader_and_isr))
    else:
        changes.place(partition, _relocated(partition, placed._replace(**leader_and_isr._asdict())))


def _relocated(partition: PartitionImage, placed: PartitionImage) -> MetadataRecord:
    """Return the metadata record that moves a replica of `partition` off a lost log directory.

    `placed` is the partition with the new directory assigned. The leader epoch increases so that
    acknowledgements for data in the lost directory no longer count.
    """
    after = placed._replace(
        leader_epoch=partition.leader_epoch + 1, partition_epoch=partition.partition_epoch + 1
    )
    return placement_record(after)


def _elsewhere(partition: PartitionImage, broker_id: int, directory_id: bytes) -> MetadataRecord:
    directories = list(partition.directory_ids)
    directories[partition.replicas.index(broker_id)] = directory_id
    return _relocated(partition, partition._replace(directory_ids=tuple(directories)))
