"""Preferred leader elections, and unclean elections that may lose acknowledged records."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import TypeAlias

from streamkeep_common.errors import (
    ElectionNotNeededError,
    EligibleLeadersNotAvailableError,
    InvalidRequestError,
    StreamkeepError,
    to_proto,
)
from streamkeep_common.image import ClusterImage, LeaderAndIsr, PartitionImage, TopicImage
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.elections import NO_BROKERS, elect, unclean_election
from streamkeep_coordinator.metadata.find import Found, find_named_partition
from streamkeep_coordinator.metadata.members import is_good
from streamkeep_coordinator.metadata.partition_changes import Change, PartitionChanges
from streamkeep_coordinator.metadata.placement.placement import Placement
from streamkeep_coordinator.metadata.placement.reassign import complete_reassignment
from streamkeep_coordinator.metadata.placement.relocation import record_unclean_leader, with_directories
from streamkeep_coordinator.metadata.topic_settings import min_insync_replicas
from streamkeep_proto.v1.coordinator_pb2 import (
    UNCLEAN,
    ElectionKind,
    ElectionOutcome,
    ElectLeadersRequest,
    ElectLeadersResponse,
    TopicPartitionName,
)

Furthest: TypeAlias = Callable[[ClusterImage, PartitionImage], int]
"""A function that returns the live broker that reported a partition's longest log, or 0 if none reported."""


def elect_leaders(
    image: ClusterImage, request: ElectLeadersRequest, *, furthest: Furthest
) -> Decision[ElectLeadersResponse]:
    """Run the requested leader elections, and return one outcome per listed partition.

    If the request lists no partition, every preferred replica that is able to lead is elected. An unclean
    election must list its partitions, or InvalidRequestError is raised.
    """
    if request.kind == UNCLEAN and not request.partitions:
        raise InvalidRequestError("an unclean election may lose records: name the partitions")
    electing = _Electing(image, request.kind, furthest)
    if request.partitions:
        outcomes = [electing.outcome(item) for item in request.partitions]
    else:
        found = (
            Found(topic, partition)
            for topic in image.topics.values()
            for partition in unbalanced(image, topic)
        )
        outcomes = [electing.elect(each) for each in found]
    draft = Draft(image)
    draft.write(*electing.changes.records())
    return draft.decide(ElectLeadersResponse(outcomes=outcomes), validate_only=request.validate_only)


def unbalanced(
    image: ClusterImage, topic: TopicImage, *, leaving: Collection[int] = NO_BROKERS
) -> Iterator[PartitionImage]:
    """Yield the topic's partitions whose preferred replica is able to lead but is not the leader."""
    for partition in topic.partitions:
        if partition.leader != partition.replicas[0] and _can_be_preferred(image, partition, leaving):
            yield partition


def balance_leaders(
    image: ClusterImage, partitions: Iterable[tuple[bytes, int]], *, leaving: Collection[int] = NO_BROKERS
) -> Decision[int]:
    """Elect the preferred leaders of these (topic id, partition) pairs. The result is the number changed."""
    changes = PartitionChanges()
    count = 0
    for topic_id, number in partitions:
        partition = image.partition(topic_id, number)
        if partition is None or partition.leader == partition.replicas[0]:
            continue
        if _can_be_preferred(image, partition, leaving):
            changes.add(Change(partition, _preferred(partition)))
            count += 1
    draft = Draft(image)
    draft.write(*changes.records())
    return draft.decide(count)


class _Electing:
    """Runs the leader elections of one ElectLeaders request, and collects the resulting changes."""

    def __init__(self, image: ClusterImage, kind: ElectionKind.ValueType, furthest: Furthest) -> None:
        self.changes = PartitionChanges()
        self._image = image
        self._furthest = furthest
        self._placement = Placement(image)
        self._elect = self._unclean if kind == UNCLEAN else self._preferred

    def outcome(self, item: TopicPartitionName) -> ElectionOutcome:
        try:
            return self.elect(find_named_partition(self._image, item.topic, item.partition))
        except StreamkeepError as error:
            return ElectionOutcome(topic=item.topic, partition=item.partition, error=to_proto(error))

    def elect(self, found: Found) -> ElectionOutcome:
        partition = found.partition
        if partition in self.changes:
            raise InvalidRequestError(f"{found.name} appears twice in the request")
        return ElectionOutcome(
            topic=found.topic.name,
            partition=partition.partition,
            from_leader=partition.leader,
            to_leader=self._elect(found),
        )

    def _preferred(self, found: Found) -> int:
        partition = found.partition
        preferred = partition.replicas[0]
        if partition.leader == preferred:
            raise ElectionNotNeededError(f"broker {preferred} leads {found.name} already")
        if not _can_be_preferred(self._image, partition, NO_BROKERS):
            raise EligibleLeadersNotAvailableError(
                f"broker {preferred}, the preferred leader of {found.name}, is not in sync now"
            )
        self.changes.add(Change(partition, _preferred(partition)))
        return preferred

    def _unclean(self, found: Found) -> int:
        """Run an unclean election for a leaderless partition, and return the new leader's broker id.

        The live replica with the longest log wins. If all live replicas have lost their log directories, one
        of them becomes the leader with an empty log.
        """
        partition = found.partition
        if partition.leader:
            raise ElectionNotNeededError(f"{found.name} already has a leader: broker {partition.leader}")
        leader_and_isr = self._by_force(found, partition)
        placed = with_directories(self._image, partition, self._placement)
        if not leader_and_isr.leader:
            leader_and_isr = self._by_force(found, placed)
        if not leader_and_isr.leader:
            raise EligibleLeadersNotAvailableError(
                f"no live broker has a usable log directory for a replica of {found.name}; if its brokers "
                f"are gone for good, first name live ones with `streamctl partition reassign -p "
                f"{found.topic.name}:{partition.partition}=BROKER`, and it starts again empty"
            )
        minimum = min_insync_replicas(found.topic)
        moved = complete_reassignment(self._image, placed, leader_and_isr, min_insync_replicas=minimum)
        if moved is not None:
            self.changes.place(partition, moved)
        else:
            record_unclean_leader(partition, placed, leader_and_isr, self.changes)
        return leader_and_isr.leader

    def _by_force(self, found: Found, partition: PartitionImage) -> LeaderAndIsr:
        leader = self._furthest(self._image, partition)
        if leader:
            return unclean_election(partition, leader)
        return elect(
            self._image, partition, min_insync_replicas=min_insync_replicas(found.topic), unclean=True
        )


def _can_be_preferred(image: ClusterImage, partition: PartitionImage, leaving: Collection[int]) -> bool:
    preferred = partition.replicas[0]
    return preferred in partition.isr and preferred not in leaving and is_good(image, partition, preferred)


def _preferred(partition: PartitionImage) -> LeaderAndIsr:
    return partition.leader_and_isr._replace(leader=partition.replicas[0])
