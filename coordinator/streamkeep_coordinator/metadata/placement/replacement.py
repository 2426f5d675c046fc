"""Rebuilds the replicas of brokers that are lost on other brokers, a batch at a time. No I/O.

Each replica is rebuilt by an ordinary reassignment, which drops the old one only after the new one is in
sync. A lost broker may therefore return at any moment.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from enum import Enum
from typing import NamedTuple

from streamkeep_common.balance import Racks
from streamkeep_common.errors import InvalidReplicaAssignmentError
from streamkeep_common.image import BrokerImage, ClusterImage, PartitionImage, TopicImage
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.placement.placement import Placed, Placement, candidates
from streamkeep_coordinator.metadata.placement.reassign import begin_reassignment, cancel_reassignment
from streamkeep_coordinator.metadata.placement.space import Space
from streamkeep_coordinator.metadata.topic_settings import min_insync_replicas
from streamkeep_proto.v1.broker_pb2 import LogDir

MOVES_AT_ONCE = 16


class Obstacle(Enum):
    """Why a replica cannot be rebuilt now."""

    NO_SOURCE = "the partition has no leader to copy from"
    MOVING = "an earlier move of the partition has not finished"
    NO_SPARE = "no other broker can take one without crowding a rack or a machine"
    NO_ROOM = "no other broker has room"
    UNKNOWN = "the brokers did not report sizes and free space to the active coordinator"


class Batch(NamedTuple):
    """The moves that have begun, and the obstacles of the brokers for which none could."""

    broker_id: int = 0
    moves: int = 0
    size_bytes: int = 0
    obstacles: Mapping[int, Counter[Obstacle]] = {}


class _Move(NamedTuple):
    topic: TopicImage
    partition: PartitionImage
    target: Placed
    size_bytes: int


def is_copying(image: ClusterImage, lost: Sequence[int]) -> bool:
    """Return whether a replica of one of these brokers is being rebuilt, by a move that can go on."""
    return any(
        partition.leader and image.is_live(new) and new not in partition.isr
        for broker_id in lost
        for _, partition in _replicas_of(image, broker_id)
        for new in partition.adding_replicas
    )


def replace_lost(
    image: ClusterImage, *, lost: Sequence[int], dirs: Mapping[int, Sequence[LogDir]], rate_bytes: int
) -> Decision[Batch]:
    """Begin the next batch, for the first of the `lost` brokers that has a replica which can be rebuilt.

    `dirs` has the log directories of the live brokers that have answered. The moves share `rate_bytes`.
    """
    draft = Draft(image)
    lost = [each for each in lost if each in image.brokers and not image.is_live(each)]
    if _cancel_stranded(draft, image, lost) or is_copying(image, lost):
        return draft.decide(Batch())
    planner, obstacles = _Planner(image, dirs), {}
    for broker_id in lost:
        moves, blocked = planner.plan(broker_id)
        if not moves:
            obstacles[broker_id] = blocked
            continue
        for move, rate in zip(moves, _rates([each.size_bytes for each in moves], rate_bytes), strict=True):
            minimum = min_insync_replicas(move.topic)
            draft.write(
                begin_reassignment(
                    image, move.partition, move.target, min_insync_replicas=minimum, rate_bytes=rate
                )
            )
        return draft.decide(Batch(broker_id, len(moves), sum(each.size_bytes for each in moves), obstacles))
    return draft.decide(Batch(obstacles=obstacles))


def _replicas_of(image: ClusterImage, broker_id: int) -> Iterator[tuple[TopicImage, PartitionImage]]:
    for topic in image.topics_of(broker_id):
        yield from ((topic, each) for each in topic.partitions if broker_id in each.replicas)


def _cancel_stranded(draft: Draft, image: ClusterImage, lost: Sequence[int]) -> bool:
    """Cancel moves from one lost broker to another, to plan them again. Return whether there were any."""
    cancelled = 0
    for broker_id in lost:
        for topic, partition in _replicas_of(image, broker_id):
            is_stranded = partition.adding_replicas == (broker_id,) and set(
                partition.removing_replicas
            ) & set(lost)
            if is_stranded and cancelled < MOVES_AT_ONCE:
                with suppress(InvalidReplicaAssignmentError):  # The new replica may be the only complete one.
                    draft.write(
                        cancel_reassignment(image, partition, min_insync_replicas=min_insync_replicas(topic))
                    )
                    cancelled += 1
    return cancelled > 0


def _rates(sizes: Sequence[int], rate_bytes: int) -> list[int]:
    """Share half of the rate by size, so that the moves end together, and half equally, as logs grow."""
    total = sum(sizes)
    weights = [each * len(sizes) + total or 1 for each in sizes]
    return [max(rate_bytes * each // sum(weights), 1) for each in weights]


class _Planner:
    """Chooses new brokers for replicas, and counts the replicas and the space that earlier choices take."""

    def __init__(self, image: ClusterImage, dirs: Mapping[int, Sequence[LogDir]]) -> None:
        brokers = list(image.brokers.values())
        self._image = image
        self._racks = Racks(brokers)
        self._stated_racks = Racks(brokers, by_kernel=False)
        self._placement = Placement(image)
        self._spares = [each for each in candidates(image) if each.set_aside is None]
        self._counts = Counter(image.replica_counts)
        self._space = Space(image, dirs)
        self._room = self._space.room

    def plan(self, broker_id: int) -> tuple[list[_Move], Counter[Obstacle]]:
        """Return a batch for one broker. Partitions with the fewest in-sync replicas come first."""
        moves: list[_Move] = []
        obstacles: Counter[Obstacle] = Counter()
        for topic, partition in sorted(
            _replicas_of(self._image, broker_id), key=lambda each: len(each[1].isr)
        ):
            if isinstance(found := self._move(topic, partition, broker_id), Obstacle):
                obstacles[found] += 1
            elif len(moves := [*moves, found]) == MOVES_AT_ONCE:
                break
        return moves, obstacles

    def _move(self, topic: TopicImage, partition: PartitionImage, old: int) -> _Move | Obstacle:
        if not partition.leader:
            return Obstacle.NO_SOURCE
        if partition.is_moving:
            return Obstacle.MOVING
        # A second copy on one kernel is better than a copy that stays lost.
        for racks in (self._racks, self._stated_racks):
            if allowed := [it for it in self._spares if racks.allows(partition.replicas, old, it.broker_id)]:
                break
        else:
            return Obstacle.NO_SPARE
        size_bytes = self._space.size_bytes(partition)
        known = [each for each in allowed if self._room.knows(each.broker_id)]
        if size_bytes is None or not known:
            return Obstacle.UNKNOWN
        if not (roomy := [each for each in known if self._room.fits(each.broker_id, size_bytes)]):
            return Obstacle.NO_ROOM
        new = min(roomy, key=lambda each: (self._counts[each.broker_id], each.broker_id))
        self._counts[new.broker_id] += 1
        directory_id = self._directory(new, (topic.name, partition.partition), size_bytes)
        at = partition.replicas.index(old)
        replicas, directory_ids = list(partition.replicas), list(partition.directory_ids)
        replicas[at], directory_ids[at] = new.broker_id, directory_id
        return _Move(topic, partition, Placed(tuple(replicas), tuple(directory_ids)), size_bytes)

    def _directory(self, broker: BrokerImage, key: tuple[str, int], size_bytes: int) -> bytes:
        chosen = self._room.move(key, size_bytes, [broker.broker_id], ()).get(broker.broker_id)
        return chosen if chosen and chosen in broker.directory_ids else self._placement.directory(broker)
