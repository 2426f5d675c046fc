"""Adds replicas to the topics that were created without a replication factor, while brokers were too few."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice
from types import MappingProxyType

from streamkeep_common.balance import machine_count
from streamkeep_common.image import ClusterImage, PartitionImage, TopicImage
from streamkeep_common.limits import MAX_MOVES_PER_REQUEST
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.placement.placement import Placed, Placement, candidates
from streamkeep_coordinator.metadata.placement.plans import carry_out, reordered
from streamkeep_coordinator.metadata.placement.space import LogDirs, Space
from streamkeep_proto.v1.coordinator_pb2 import ReassignPartitionsResponse


def can_grow(image: ClusterImage) -> bool:
    return any(_growing(image))


def grow_topics(
    image: ClusterImage, dirs: LogDirs = MappingProxyType({})
) -> Decision[ReassignPartitionsResponse]:
    """Start as many moves towards the topics' replica goals as fit in one log entry.

    A broker whose space is unknown is taken to have room, since a single copy is the greater risk.
    """
    draft, placement, space = Draft(image), Placement(image), Space(image, dirs)
    outcomes = chain.from_iterable(
        carry_out(draft, image, _GrowthTargets(image, topic, wanted, placement, space))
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


class _GrowthTargets:
    """A `Plan` that only adds replicas. The first brokers lead everything, so it spreads the leaders too.

    A copy that fills a disk would stop the producers of every partition there, so it waits for room.
    """

    def __init__(
        self, image: ClusterImage, topic: TopicImage, wanted: int, placement: Placement, space: Space
    ) -> None:
        self._image = image
        self._topic = topic
        self._wanted = wanted
        self._placement = placement
        self._space = space
        self._candidates = candidates(image)
        placement.switch_topic(topic.partitions)

    def partitions(self) -> Iterator[tuple[str, int]]:
        for number in _lacking(self._topic, self._wanted):
            yield self._topic.name, number

    def target(self, topic: TopicImage, partition: PartitionImage) -> Placed | None:
        room, size_bytes = self._space.room, self._space.size_bytes(partition) or 0
        others = {each.broker_id for each in self._candidates} - set(partition.replicas)
        cramped = {each for each in others if size_bytes and not room.fits(each, size_bytes)}
        roomy = [each for each in self._candidates if each.broker_id not in cramped]
        count = min(self._wanted, machine_count(roomy)) - len(partition.replicas)
        kept = [self._image.brokers[each] for each in partition.replicas]
        if count <= 0 or (found := self._placement.extend(kept, count, cramped=cramped)) is None:
            return None
        roomiest = room.move((topic.name, partition.partition), size_bytes, found.replicas, ())
        directory_ids = tuple(
            roomiest[broker] if roomiest.get(broker) in self._image.brokers[broker].directory_ids else usual
            for broker, usual in zip(found.replicas, found.directory_ids, strict=True)
        )
        replicas = self._placement.lead([*partition.replicas, *found.replicas], instead_of=kept[0].broker_id)
        return reordered(self._placement, partition, replicas, Placed(found.replicas, directory_ids))
