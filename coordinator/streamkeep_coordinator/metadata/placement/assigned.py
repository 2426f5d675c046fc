"""Validates the replicas that a client has chosen for new partitions, and gives them log directories."""

from __future__ import annotations

from collections.abc import Sequence

from streamkeep_common.errors import InvalidReplicaAssignmentError
from streamkeep_common.image import ClusterImage
from streamkeep_coordinator.metadata.placement.placement import Placed, Placement
from streamkeep_proto.v1.coordinator_pb2 import ReplicaAssignment


def place_as_assigned(
    image: ClusterImage, assignments: Sequence[ReplicaAssignment], *, count: int, replication_factor: int
) -> list[Placed]:
    """Return the placement of `count` new partitions. Raises InvalidReplicaAssignmentError.

    As with automatic placement, a replica may be on a broker that is down, if another one is live.
    """
    if len(assignments) != count:
        raise InvalidReplicaAssignmentError(
            f"the assignment lists {len(assignments)} partitions, but {count} are to be created"
        )
    for each in assignments:
        _check(image, each.replicas, replication_factor)
    placement = Placement(image)
    return [
        Placed(tuple(each.replicas), tuple(placement.directory(image.brokers[it]) for it in each.replicas))
        for each in assignments
    ]


def _check(image: ClusterImage, replicas: Sequence[int], replication_factor: int) -> None:
    if len(replicas) != replication_factor:
        raise InvalidReplicaAssignmentError(
            f"the assignment gives a partition {len(replicas)} replicas, but the topic's replication factor "
            f"is {replication_factor}"
        )
    if len(set(replicas)) != len(replicas):
        raise InvalidReplicaAssignmentError(f"a broker appears twice in {list(replicas)}")
    for broker_id in replicas:
        broker = image.brokers.get(broker_id)
        if broker is None:
            raise InvalidReplicaAssignmentError(f"there is no broker {broker_id}")
        if broker.draining or not broker.directory_ids:
            raise InvalidReplicaAssignmentError(
                f"broker {broker_id} is drained or has no usable log directory, and cannot get a new replica"
            )
    if not any(map(image.is_live, replicas)):
        raise InvalidReplicaAssignmentError(f"a partition needs a live broker, but {list(replicas)} has none")
