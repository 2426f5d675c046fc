"""Validates replica assignments supplied by a user, and chooses directories where none is given."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from streamkeep_common.errors import InvalidReplicaAssignmentError, InvalidRequestError
from streamkeep_common.image import BrokerImage, ClusterImage, PartitionImage, TopicImage
from streamkeep_common.limits import ID_BYTES, MAX_MOVES_PER_REQUEST, MAX_REPLICATION_FACTOR
from streamkeep_coordinator.metadata.placement.placement import Placed, Placement
from streamkeep_coordinator.metadata.placement.reassign import brokers_to_copy
from streamkeep_proto.v1.coordinator_pb2 import ExplicitPlan, PartitionTarget


class ExplicitTargets:
    """A user-supplied reassignment plan, which lists the target replicas of each partition.

    Raises InvalidRequestError if it lists a partition twice, or lists too many.
    """

    def __init__(self, image: ClusterImage, plan: ExplicitPlan) -> None:
        if len(plan.partitions) > MAX_MOVES_PER_REQUEST:
            raise InvalidRequestError(
                f"a plan can list at most {MAX_MOVES_PER_REQUEST} partitions: split it into several plans"
            )
        named = Counter((target.topic, target.partition) for target in plan.partitions)
        for (topic, number), count in named.items():
            if count > 1:
                raise InvalidRequestError(f"the plan lists {topic}-{number} {count} times")
        self._image = image
        self._targets = {(target.topic, target.partition): target for target in plan.partitions}
        self._placement = Placement(image)

    def partitions(self) -> Iterator[tuple[str, int]]:
        return iter(self._targets)

    def target(self, topic: TopicImage, partition: PartitionImage) -> Placed | None:
        """Return the replicas and log directories that the plan requests for the partition.

        Returns None if the partition already has them or is moving to them. Raises
        InvalidReplicaAssignmentError if the replica count is out of range; if a broker is duplicated, unknown
        or unable to accept a replica; or if a directory is unknown, full or stalled.
        """
        wanted = self._targets[topic.name, partition.partition]
        _check_form(wanted)
        directories = list(wanted.directory_ids) or [b""] * len(wanted.replicas)
        placed = Placed(
            tuple(wanted.replicas),
            tuple(
                self._directory(self._broker(broker_id), partition, directory_id)
                for broker_id, directory_id in zip(wanted.replicas, directories, strict=True)
            ),
        )
        is_there = placed.replicas == partition.target_replicas and not brokers_to_copy(partition, placed)
        return None if is_there else placed

    def _broker(self, broker_id: int) -> BrokerImage:
        broker = self._image.brokers.get(broker_id)
        if broker is None:
            raise InvalidReplicaAssignmentError(f"there is no broker {broker_id}")
        return broker

    def _directory(self, broker: BrokerImage, partition: PartitionImage, named: bytes) -> bytes:
        """Choose the log directory for the partition's replica on `broker`.

        This is the directory that the plan names (`named`), if any. Otherwise an existing replica keeps its
        directory, and a new one gets the broker's least used directory.
        """
        present = partition.directory_of(broker.broker_id)
        if present is not None and named in (b"", present):
            return present
        if present is None:
            _check_may_get_replicas(broker)
        if not named:
            return self._placement.directory(broker)
        _check_directory(broker, named)
        return named


def _check_form(target: PartitionTarget) -> None:
    count = len(target.replicas)
    if not 1 <= count <= MAX_REPLICATION_FACTOR:
        raise InvalidReplicaAssignmentError(
            f"a partition must have 1 to {MAX_REPLICATION_FACTOR} replicas, not {count}"
        )
    if len(set(target.replicas)) != count:
        raise InvalidReplicaAssignmentError(f"a broker appears twice in {list(target.replicas)}")
    if len(target.directory_ids) not in (0, count):
        raise InvalidReplicaAssignmentError(
            f"the plan lists {len(target.directory_ids)} directories for {count} replicas"
        )


def _check_may_get_replicas(broker: BrokerImage) -> None:
    if broker.fenced:
        raise InvalidReplicaAssignmentError(
            f"broker {broker.broker_id} is fenced and cannot get a new replica"
        )
    if broker.draining:
        raise InvalidReplicaAssignmentError(
            f"broker {broker.broker_id} is drained and cannot get a new replica"
        )
    if not broker.directory_ids:
        raise InvalidReplicaAssignmentError(f"broker {broker.broker_id} has no usable log directory")


def _check_directory(broker: BrokerImage, directory_id: bytes) -> None:
    if len(directory_id) != ID_BYTES or directory_id not in broker.directory_ids:
        raise InvalidReplicaAssignmentError(
            f"broker {broker.broker_id} has no log directory {directory_id[:ID_BYTES].hex()}"
        )
    if broker.is_full(directory_id) or broker.is_stalled(directory_id):
        raise InvalidReplicaAssignmentError(
            f"log directory {directory_id.hex()} of broker {broker.broker_id} is full or stalled"
        )
