"""Reassigns one partition (KIP-455): new replicas are copied first, and old ones are removed afterwards.

During a reassignment, the replica list holds the target replicas in order, followed by those being removed.
The reassignment completes in the same change that brings the last target replica into sync. Cancelling drops
the replicas being added; as in Kafka, the original replica order is not restored.

A reassignment does not wait for an offline replica that it keeps, unless it removes an in-sync replica. This
lets an operator replace two dead brokers one after the other.

A replica that moves to another log directory on the same broker is copied again from the leader. It leaves
the ISR until then, and the leader epoch increases so that acknowledgements from the old copy no longer count.

This module does no I/O, and its callers choose the target replicas.
"""

from __future__ import annotations

from collections.abc import Collection

from streamkeep_common.errors import InvalidReplicaAssignmentError, ReassignmentInProgressError
from streamkeep_common.image import ClusterImage, LeaderAndIsr, PartitionImage, TopicImage
from streamkeep_coordinator.metadata.elections import elect
from streamkeep_coordinator.metadata.partition_changes import placement_record
from streamkeep_coordinator.metadata.placement.placement import Placed
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord


def check_idle(topic: TopicImage, partition: PartitionImage) -> None:
    """Raise ReassignmentInProgressError if the partition is being reassigned."""
    if partition.is_moving:
        raise ReassignmentInProgressError(
            f"{topic.name}-{partition.partition} is being moved to brokers {_ids(partition.target_replicas)}"
        )


def brokers_to_copy(partition: PartitionImage, target: Placed) -> tuple[int, ...]:
    """Return the brokers that must copy the partition's data to reach the `target` placement.

    These are the brokers that get a new replica, or whose replica moves to another log directory.
    """
    return tuple(
        broker_id
        for broker_id, directory_id in zip(*target, strict=True)
        if partition.directory_of(broker_id) != directory_id
    )


def begin_reassignment(
    image: ClusterImage,
    partition: PartitionImage,
    target: Placed,
    *,
    min_insync_replicas: int,
    rate_bytes: int = 0,
) -> MetadataRecord:
    """Return the record that starts a move to `target`, or completes it if nothing needs to be copied.

    The partition must not already be moving. Raises InvalidReplicaAssignmentError if the move removes all
    in-sync replicas and adds none, or if a directory change would leave too few replicas in sync.
    `rate_bytes` limits how fast each added replica catches up, until the move completes or is cancelled.
    """
    assert not partition.is_moving, "a reassignment is already in progress"
    removing = tuple(each for each in partition.replicas if each not in target.replicas)
    adding = tuple(each for each in target.replicas if each not in partition.replicas)
    _check_removal(partition, adding, removing)
    changing = [each for each in brokers_to_copy(partition, target) if each not in adding]
    begun = _without(partition, changing)._replace(
        replicas=target.replicas + removing,
        directory_ids=target.directory_ids + tuple(_directory(partition, each) for each in removing),
        adding_replicas=adding,
        removing_replicas=removing,
        move_rate_bytes=rate_bytes if adding else 0,
    )
    _check_directories(partition, begun, changing, min_insync_replicas)
    after = _completed(begun) if begun.is_at_target else begun
    return _placed(image, partition, after, min_insync_replicas)


def complete_reassignment(
    image: ClusterImage, partition: PartitionImage, leader_and_isr: LeaderAndIsr, *, min_insync_replicas: int
) -> MetadataRecord | None:
    """Return the record that completes a reassignment, if the new ISR in `leader_and_isr` allows that.

    Call this whenever replicas join the ISR, and write the returned record instead of the plain ISR change.
    Returns None if the reassignment is not complete yet. The leader stays if it is a target replica;
    otherwise a new one is elected.
    """
    if not partition.is_moving:
        return None
    after = partition._replace(**leader_and_isr._asdict())
    if not after.is_at_target:
        return None
    return _placed(image, partition, _completed(after), min_insync_replicas)


def cancel_reassignment(
    image: ClusterImage, partition: PartitionImage, *, min_insync_replicas: int
) -> MetadataRecord:
    """Return the record that cancels a reassignment by dropping the replicas that it is adding.

    They are dropped even if one is in sync or is the leader. Raises InvalidReplicaAssignmentError if that
    would leave the partition without a leader.
    """
    assert partition.is_moving, "no reassignment is in progress"
    before = _only(partition, [each for each in partition.replicas if each not in partition.adding_replicas])
    record = _placed(image, partition, before, min_insync_replicas)
    dropped = set(partition.adding_replicas)
    if dropped and not record.partition_placement.partition.leader:
        raise InvalidReplicaAssignmentError(
            f"the reassignment cannot be cancelled now: none of brokers {_ids(before.replicas)} is alive "
            f"and in sync, and cancelling would delete the replicas on {_ids(sorted(dropped))}, which may "
            "have records that the others lack"
        )
    return record


def _completed(partition: PartitionImage) -> PartitionImage:
    return _only(partition, partition.target_replicas)


def _only(partition: PartitionImage, replicas: Collection[int]) -> PartitionImage:
    """Return the partition with only these replicas and no reassignment in progress."""
    left = _without(partition, [each for each in partition.replicas if each not in replicas])
    return left._replace(
        replicas=tuple(replicas),
        directory_ids=tuple(_directory(partition, each) for each in replicas),
        adding_replicas=(),
        removing_replicas=(),
        move_rate_bytes=0,
    )


def _without(partition: PartitionImage, members: Collection[int]) -> PartitionImage:
    """Return the partition with these brokers removed as leader and from the ISR and ELR.

    They are also removed from `last_members`, the candidates for unclean recovery.
    """
    return partition._replace(
        isr=tuple(each for each in partition.isr if each not in members),
        elr=tuple(each for each in partition.elr if each not in members),
        last_members=tuple(each for each in partition.last_members if each not in members),
        leader=0 if partition.leader in members else partition.leader,
    )


def _placed(
    image: ClusterImage, before: PartitionImage, after: PartitionImage, min_insync_replicas: int
) -> MetadataRecord:
    """Return the record that changes a partition's replicas from `before` to `after`, electing a leader.

    The leader epoch increases if the leader changes or a replica is dropped. Otherwise, a dropped replica's
    acknowledgements could be credited to a later replica on the same broker.
    """
    elected = elect(image, after, min_insync_replicas=min_insync_replicas)
    is_dropped = any(after.directory_of(each) != _directory(before, each) for each in before.replicas)
    placed = after._replace(
        **elected._asdict(),
        leader_epoch=before.leader_epoch + (is_dropped or elected.leader != before.leader),
        partition_epoch=before.partition_epoch + 1,
    )
    return placement_record(placed)


def _check_removal(partition: PartitionImage, adding: Collection[int], removing: Collection[int]) -> None:
    if partition.isr and not adding and set(partition.isr) <= set(removing):
        raise InvalidReplicaAssignmentError(
            f"the plan would remove all in-sync replicas ({_ids(partition.isr)}): wait until the others are "
            "in sync, or keep one of them"
        )


def _check_directories(
    partition: PartitionImage, begun: PartitionImage, changing: Collection[int], min_insync_replicas: int
) -> None:
    required = max(partition.required_isr(min_insync_replicas), 1)
    is_needed = not begun.isr or not partition.holders.isdisjoint(changing)
    if changing and len(begun.isr) < required and is_needed:
        raise InvalidReplicaAssignmentError(
            "a replica that moves to another log directory is out of sync until it has been copied again, "
            f"which would leave {len(begun.isr)} in sync where {required} are needed: move fewer at a time, "
            "wait until more are in sync, or move it to another broker"
        )


def _directory(partition: PartitionImage, broker_id: int) -> bytes:
    directory_id = partition.directory_of(broker_id)
    assert directory_id is not None, f"broker {broker_id} has no replica"
    return directory_id


def _ids(brokers: Collection[int]) -> str:
    return ", ".join(map(str, brokers)) or "none"
