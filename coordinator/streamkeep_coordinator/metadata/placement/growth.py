"""Adds replicas to the topics that were created without a replication factor, while brokers were too few."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice

from streamkeep_common.balance import machine_count
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.limits import MAX_MOVES_PER_REQUEST
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.placement.placement import Placement, candidates
from streamkeep_coordinator.metadata.placement.plans import ReplicationFactorTargets, carry_out
from streamkeep_proto.v1.coordinator_pb2 import ReassignPartitionsResponse, ReplicationFactorPlan


def can_grow(image: ClusterImage) -> bool:
    return any(_growing(image))


def grow_topics(image: ClusterImage) -> Decision[ReassignPartitionsResponse]:
    """Start as many moves towards the topics' replica goals as fit in one log entry."""
    draft, placement = Draft(image), Placement(image)
    outcomes = chain.from_iterable(
        carry_out(draft, image, _GrowthTargets(image, topic, wanted, placement))
        for topic, wanted in _growing(image)
    )
    return draft.decide(ReassignPartitionsResponse(outcomes=islice(outcomes, MAX_MOVES_PER_REQUEST)))


def _growing(image: ClusterImage) -> Iterator[tuple[TopicImage, int]]:
    """Yield each topic that can get replicas now, and the number that its partitions should then have."""
    machines = machine_count(candidates(image))
    for topic in image.topics.values():
        wanted = min(topic.replica_goal, machines)
        if wanted > 1 and _lacking(topic, wanted):
            yield topic, wanted


def _lacking(topic: TopicImage, wanted: int) -> list[int]:
    """Return the partitions with too few replicas that are idle, and have a leader to copy from."""
    return [
        it.partition
        for it in topic.partitions
        if len(it.replicas) < wanted and it.leader and not it.is_moving
    ]


class _GrowthTargets(ReplicationFactorTargets):
    """A `Plan` that only adds replicas. The first brokers lead everything, so it spreads the leaders too."""

    def __init__(self, image: ClusterImage, topic: TopicImage, wanted: int, placement: Placement) -> None:
        super().__init__(image, ReplicationFactorPlan(topic=topic.name, replication_factor=wanted), placement)
        self._spreads_leaders = True

    def partitions(self) -> Iterator[tuple[str, int]]:
        for number in _lacking(self._topic, self._wanted):
            yield self._topic.name, number
