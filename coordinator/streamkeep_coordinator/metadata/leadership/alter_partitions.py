"""Handles the ISR changes that partition leaders propose, as a compare-and-set on the partition epoch.

A proposal lists each replica with its broker epoch, so a broker that has since restarted is not added.
Replicas that are not listed leave the ISR. If that takes the ISR below min ISR, the removed replicas stay
eligible to lead (KIP-966).

A leader that missed a response can propose the unchanged ISR to learn the current state.
"""

from __future__ import annotations

from collections.abc import Collection

from streamkeep_common.errors import (
    FencedLeaderEpochError,
    IneligibleReplicaError,
    InvalidRequestError,
    NotLeaderError,
    StalePartitionEpochError,
    StreamkeepError,
    UnknownLeaderEpochError,
    to_proto,
)
from streamkeep_common.image import ClusterImage, LeaderAndIsr, PartitionImage, TopicImage
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.elections import NO_BROKERS, elect
from streamkeep_coordinator.metadata.find import current_broker, find_partition
from streamkeep_coordinator.metadata.members import is_full, is_stalled, is_usable
from streamkeep_coordinator.metadata.partition_changes import Change, PartitionChanges
from streamkeep_coordinator.metadata.placement.reassign import complete_reassignment
from streamkeep_coordinator.metadata.topic_settings import is_unclean_allowed, min_insync_replicas
from streamkeep_proto.v1.coordinator_pb2 import (
    AlteredPartition,
    AlterPartition,
    AlterPartitionsRequest,
    AlterPartitionsResponse,
    InSyncMember,
)


def alter_partitions(
    image: ClusterImage, request: AlterPartitionsRequest, *, leaving: Collection[int] = NO_BROKERS
) -> Decision[AlterPartitionsResponse]:
    """Apply the ISR changes that a partition leader proposes, and return one outcome per partition.

    All accepted changes are committed in one log entry. `leaving` contains the brokers that are shutting
    down. Raises UnknownBrokerError or StaleBrokerEpochError unless the request comes from the broker's
    current incarnation.
    """
    current_broker(image, request.broker_id, request.broker_epoch)
    altering = _Altering(image, request.broker_id, leaving)
    outcomes = [altering.outcome(item) for item in request.partitions]
    draft = Draft(image)
    draft.write(*altering.changes.records())
    return draft.decide(AlterPartitionsResponse(outcomes=outcomes))


class _Altering:
    """Validates and collects the ISR changes that one broker proposes."""

    def __init__(self, image: ClusterImage, broker_id: int, leaving: Collection[int]) -> None:
        self.changes = PartitionChanges()
        self._image = image
        self._broker_id = broker_id
        self._leaving = leaving

    def outcome(self, item: AlterPartition) -> AlteredPartition:
        answer = AlteredPartition(topic_id=item.topic_id, partition=item.partition)
        known = self._image.partition(item.topic_id, item.partition)
        answer.partition_epoch = known.partition_epoch if known is not None else 0
        try:
            self._alter(item)
        except StreamkeepError as error:
            answer.error.CopyFrom(to_proto(error))
            return answer
        answer.partition_epoch += 1
        return answer

    def _alter(self, item: AlterPartition) -> None:
        found = find_partition(self._image, item.topic_id, item.partition)
        topic, current = found
        if current in self.changes:
            raise InvalidRequestError(f"{found.name} appears twice in the request")
        self._check_leader(found.name, current, item)
        self._check_members(found.name, current, item)
        minimum = min_insync_replicas(topic)
        leader_and_isr = self._leader_and_isr(topic, current, [member.broker_id for member in item.isr])
        record = complete_reassignment(self._image, current, leader_and_isr, min_insync_replicas=minimum)
        if record is None:
            self.changes.add(Change(current, leader_and_isr))
        else:
            self.changes.place(current, record)

    def _leader_and_isr(
        self, topic: TopicImage, current: PartitionImage, isr: Collection[int]
    ) -> LeaderAndIsr:
        proposed = current._replace(
            isr=tuple(each for each in current.replicas if each in isr),
            elr=tuple(each for each in current.isr + current.elr if each not in isr),
        )
        return elect(
            self._image,
            proposed,
            min_insync_replicas=min_insync_replicas(topic),
            unclean=is_unclean_allowed(topic),
        )

    def _check_leader(self, name: str, current: PartitionImage, item: AlterPartition) -> None:
        if item.leader_epoch < current.leader_epoch:
            raise FencedLeaderEpochError(f"{name} is already at leader epoch {current.leader_epoch}")
        if item.leader_epoch > current.leader_epoch:
            raise UnknownLeaderEpochError(
                f"{name} is still at leader epoch {current.leader_epoch}, but the request names a later one"
            )
        if current.leader != self._broker_id:
            raise NotLeaderError(f"the leader of {name} is now broker {current.leader}")
        if item.partition_epoch != current.partition_epoch:
            raise StalePartitionEpochError(f"{name} is at partition epoch {current.partition_epoch}")

    def _check_members(self, name: str, current: PartitionImage, item: AlterPartition) -> None:
        ids = [member.broker_id for member in item.isr]
        if self._broker_id not in ids or len(set(ids)) != len(ids):
            raise InvalidRequestError(
                f"the in-sync replicas of {name} must include its leader and contain no duplicates"
            )
        for member in item.isr:
            if (trouble := self._trouble(current, member)) is not None:
                raise IneligibleReplicaError(f"broker {member.broker_id} cannot be in sync: it {trouble}")

    def _trouble(self, current: PartitionImage, member: InSyncMember) -> str | None:
        """Return why a broker may not be in the proposed ISR, or None if it may."""
        broker = self._image.brokers.get(member.broker_id)
        if broker is None or member.broker_id not in current.replicas:
            return "has no replica"
        if broker.broker_epoch != member.broker_epoch:
            return f"is at epoch {broker.broker_epoch}, not {member.broker_epoch}"
        if broker.fenced:
            return "is fenced"
        # A shutdown or disk problem only bars joining. A current member with such a problem was kept in the
        # ISR because no other replica could replace it.
        if member.broker_id in current.isr:
            return None
        if member.broker_id in self._leaving:
            return "is shutting down"
        # Below min ISR, even a replica on a full disk is needed.
        minimum = min_insync_replicas(self._image.topics[current.topic_id])
        is_short = len(current.isr) < current.required_isr(minimum)
        replica = (self._image, current, member.broker_id)
        is_fit = is_usable(*replica) and not is_stalled(*replica) and (is_short or not is_full(*replica))
        return None if is_fit else "has an offline, stalled or full log directory"
