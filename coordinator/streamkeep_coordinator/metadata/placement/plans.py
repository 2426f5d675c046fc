"""Executes `ReassignPartitions` requests.

A request holds one of four kinds of plan: assign replicas explicitly, move all replicas off a broker, change
a topic's replication factor, or cancel reassignments.

The response has one outcome per affected partition. Partitions that already have their target replicas, or
are moving to them, are omitted, so retrying after a lost response reports only the remaining work. One
request starts only as many moves as fit in a log entry, and the caller repeats it until no move is left.
An explicit plan with a rate also gives that rate to the partitions that are already moving to its targets.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Protocol

from streamkeep_common.balance import Racks
from streamkeep_common.errors import (
    InvalidReplicaAssignmentError,
    InvalidReplicationFactorError,
    InvalidRequestError,
    NoReassignmentInProgressError,
    StreamkeepError,
    UnknownBrokerError,
    to_proto,
)
from streamkeep_common.image import ClusterImage, PartitionImage, TopicImage
from streamkeep_common.image.throttles import throttled_topics
from streamkeep_common.limits import MAX_MOVES_PER_REQUEST, MAX_REPLICATION_FACTOR
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.find import find_named_partition, find_topic
from streamkeep_coordinator.metadata.placement.explicit_plan import ExplicitTargets
from streamkeep_coordinator.metadata.placement.placement import (
    Placed,
    Placement,
    candidates,
    too_few,
)
from streamkeep_coordinator.metadata.placement.rates import share_throttles, with_rate
from streamkeep_coordinator.metadata.placement.reassign import (
    begin_reassignment,
    brokers_to_copy,
    cancel_reassignment,
    check_idle,
)
from streamkeep_coordinator.metadata.topic_settings import min_insync_replicas
from streamkeep_proto.v1.coordinator_pb2 import (
    CancelPlan,
    EmptyBrokerPlan,
    ExplicitPlan,
    ReassignmentOutcome,
    ReassignPartitionsRequest,
    ReassignPartitionsResponse,
    ReplicationFactorPlan,
)
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, ReplicaGoalRecord


class Plan(Protocol):
    """A reassignment plan, which chooses the partitions to move and their target replicas.

    While iterating over `partitions`, call `target` for each partition before advancing to the next.
    """

    def partitions(self) -> Iterator[tuple[str, int]]:
        """Yield the topic name and number of each affected partition once."""

    def target(self, topic: TopicImage, partition: PartitionImage) -> Placed | None:
        """Return the target placement, or None if no move is needed. Raises if the move is impossible."""


def reassign_partitions(
    image: ClusterImage, request: ReassignPartitionsRequest
) -> Decision[ReassignPartitionsResponse]:
    """Start or cancel the reassignments in the request's plan.

    A partition that fails is left unchanged and does not affect the others. Errors in the plan as a whole are
    raised: InvalidRequestError, UnknownBrokerError, UnknownTopicError or InvalidReplicationFactorError.
    """
    draft = Draft(image)
    outcomes = islice(_outcomes(draft, image, request), MAX_MOVES_PER_REQUEST)
    answer = ReassignPartitionsResponse(outcomes=outcomes)
    if _own_rate(request.explicit) is None and throttled_topics(image):
        draft.write(*share_throttles(image, draft.image))
    return draft.decide(answer, validate_only=request.validate_only)


def _outcomes(
    draft: Draft, image: ClusterImage, request: ReassignPartitionsRequest
) -> Iterator[ReassignmentOutcome]:
    match request.WhichOneof("plan"):
        case "explicit":
            return carry_out(
                draft, image, ExplicitTargets(image, request.explicit), _own_rate(request.explicit)
            )
        case "empty_broker":
            return carry_out(draft, image, EmptyBrokerTargets(image, request.empty_broker))
        case "replication_factor":
            stated = request.replication_factor
            targets = ReplicationFactorTargets(image, stated, Placement(image))
            _limit_growth(draft, find_topic(image, stated.topic), stated.replication_factor)
            return carry_out(draft, image, targets)
        case "cancel":
            return _cancel(draft, image, request.cancel)
        case _:
            raise InvalidRequestError(
                "the request has no plan, or a kind of plan that this version does not support"
            )


def _limit_growth(draft: Draft, topic: TopicImage, replicas: int) -> None:
    """Keep the topic from growing beyond a number of replicas that an operator has chosen."""
    if draft.image.topics[topic.topic_id].replica_goal > replicas:
        goal = ReplicaGoalRecord(topic_id=topic.topic_id, replication_factor=replicas)
        draft.write(MetadataRecord(replica_goal=goal))


def _own_rate(plan: ExplicitPlan) -> int | None:
    """Return the rate that the plan gives its moves, or None if it leaves that to Kafka's throttles."""
    return plan.rate_bytes if plan.rate_bytes or plan.removes_rate else None


def repair_racks(image: ClusterImage, *, name: str) -> Decision[ReassignPartitionsResponse]:
    """Start moving one replica out of the most crowded rack, in each of a topic's partitions that has one."""
    draft = Draft(image)
    outcomes = carry_out(draft, image, RackRepairTargets(image, find_topic(image, name)))
    return draft.decide(ReassignPartitionsResponse(outcomes=islice(outcomes, MAX_MOVES_PER_REQUEST)))


def carry_out(
    draft: Draft, image: ClusterImage, plan: Plan, rate_bytes: int | None = None
) -> Iterator[ReassignmentOutcome]:
    """Start the plan's moves in `draft`, one for each outcome that is taken from the result."""

    def move(topic: TopicImage, partition: PartitionImage) -> ReassignmentOutcome | None:
        target = plan.target(topic, partition)
        if target is None:
            if (
                rate_bytes is not None
                and partition.adding_replicas
                and rate_bytes != partition.move_rate_bytes
            ):
                draft.write(with_rate(partition, rate_bytes))
            return None
        check_idle(topic, partition)
        minimum = min_insync_replicas(topic)
        draft.write(
            begin_reassignment(
                image, partition, target, min_insync_replicas=minimum, rate_bytes=rate_bytes or 0
            )
        )
        if isinstance(plan, ExplicitTargets) and len(target.replicas) != len(partition.replicas):
            _limit_growth(draft, topic, len(target.replicas))
        return _outcome(topic, partition, target.replicas, brokers_to_copy(partition, target))

    return _each(image, plan.partitions(), move)


def _cancel(draft: Draft, image: ClusterImage, plan: CancelPlan) -> Iterator[ReassignmentOutcome]:
    def cancel_one(topic: TopicImage, partition: PartitionImage) -> ReassignmentOutcome:
        if not partition.is_moving:
            raise NoReassignmentInProgressError(f"{topic.name}-{partition.partition} is not being moved")
        record = cancel_reassignment(image, partition, min_insync_replicas=min_insync_replicas(topic))
        draft.write(record)
        replicas = record.partition_placement.partition.replicas
        if len(replicas) < len(partition.target_replicas):  # Otherwise the same move would start again.
            _limit_growth(draft, topic, len(replicas))
        return _outcome(topic, partition, replicas, ())

    named = dict.fromkeys((each.topic, each.partition) for each in plan.partitions)  # drops duplicates
    return _each(image, named if plan.partitions else _moving(image), cancel_one)


def _moving(image: ClusterImage) -> Iterator[tuple[str, int]]:
    for topic in image.topics.values():
        for partition in topic.partitions:
            if partition.is_moving:
                yield topic.name, partition.partition


def _each(
    image: ClusterImage,
    partitions: Iterable[tuple[str, int]],
    act: Callable[[TopicImage, PartitionImage], ReassignmentOutcome | None],
) -> Iterator[ReassignmentOutcome]:
    """Call `act` for each partition, and yield its outcome or its error.

    Nothing is rolled back after an error, so `act` must raise before it makes any metadata change.
    """
    for name, number in partitions:
        try:
            outcome = act(*find_named_partition(image, name, number))
        except StreamkeepError as error:
            outcome = ReassignmentOutcome(topic=name, partition=number, error=to_proto(error))
        if outcome is not None:
            yield outcome


def _outcome(
    topic: TopicImage, partition: PartitionImage, to_replicas: Iterable[int], copies: Iterable[int]
) -> ReassignmentOutcome:
    return ReassignmentOutcome(
        topic=topic.name,
        topic_id=topic.topic_id,
        partition=partition.partition,
        from_replicas=partition.replicas,
        to_replicas=to_replicas,
        copies=copies,
    )


class EmptyBrokerTargets:
    """A `Plan` that moves all replicas off a broker. Raises UnknownBrokerError if it is not registered.

    Each move takes the earlier moves of all topics into account, so that the cluster as a whole stays
    balanced.
    """

    def __init__(self, image: ClusterImage, plan: EmptyBrokerPlan) -> None:
        if plan.broker_id not in image.brokers:
            raise UnknownBrokerError(f"there is no broker {plan.broker_id}")
        self._broker_id = plan.broker_id
        self._image = image
        self._racks = Racks(image.brokers.values())
        self._placement = Placement(image)

    def partitions(self) -> Iterator[tuple[str, int]]:
        for topic in self._image.topics_of(self._broker_id):
            staying = [each.partition for each in topic.partitions if self._broker_id in each.target_replicas]
            if staying:
                self._placement.switch_topic(topic.partitions)
            for number in staying:
                yield topic.name, number

    def target(self, topic: TopicImage, partition: PartitionImage) -> Placed:
        """Return the partition's replicas, with another broker in place of the one that is being emptied.

        If no other broker is available, a spare replica is dropped. Any other raises
        InvalidReplicaAssignmentError.
        """
        check_idle(topic, partition)
        kept = [each for each in partition.replicas if each != self._broker_id]
        brokers = [self._image.brokers[each] for each in kept]
        found = self._placement.extend(brokers, 1, without=self._broker_id)
        if found is None and self._racks.is_spare(
            partition.replicas, self._broker_id, is_internal=topic.internal
        ):
            found = Placed((), ())
        if found is None:
            raise InvalidReplicaAssignmentError(
                f"no other live broker has room for a replica of {topic.name}-{partition.partition}: add a "
                "broker, or lower the replication factor"
            )
        at = partition.replicas.index(self._broker_id)
        replicas = [*kept[:at], *found.replicas, *kept[at:]]
        if at == 0:
            replicas = self._placement.lead(replicas, instead_of=self._broker_id)
        return reordered(self._placement, partition, replicas, found)


def reordered(placement: Placement, partition: PartitionImage, replicas: list[int], new: Placed) -> Placed:
    """Return the target `replicas` with a new choice of successor. `new` has the replicas that are added."""
    placement.recount(partition.replicas, ())
    ordered = tuple(placement.order_followers(replicas))
    directories = dict(
        zip(partition.replicas + new.replicas, partition.directory_ids + new.directory_ids, strict=True)
    )
    return Placed(ordered, tuple(directories[each] for each in ordered))


class RackRepairTargets:
    """A `Plan` that repairs a topic's rack violations, as far as the brokers that are available now allow."""

    def __init__(self, image: ClusterImage, topic: TopicImage) -> None:
        self._image = image
        self._topic = topic
        self._racks = Racks(image.brokers.values())
        self._available = [each.broker_id for each in candidates(image)]
        self._placement = Placement(image, topic.partitions)

    def partitions(self) -> Iterator[tuple[str, int]]:
        for each in self._topic.partitions:
            if not each.is_moving and self._racks.crowded_followers(each.replicas, self._available):
                yield self._topic.name, each.partition

    def target(self, topic: TopicImage, partition: PartitionImage) -> Placed | None:
        old = self._racks.crowded_followers(partition.replicas, self._available)[-1]
        kept = [each for each in partition.replicas if each != old]
        found = self._placement.extend([self._image.brokers[each] for each in kept], 1, without=old)
        assert found is not None, f"no broker to spare for {topic.name}"
        replicas = self._placement.lead([*kept, *found.replicas], instead_of=kept[0])
        return reordered(self._placement, partition, replicas, found)


class ReplicationFactorTargets:
    """A `Plan` that changes a topic's replication factor.

    Raises UnknownTopicError or InvalidReplicationFactorError.
    """

    def __init__(self, image: ClusterImage, plan: ReplicationFactorPlan, placement: Placement) -> None:
        topic = find_topic(image, plan.topic)
        if not 1 <= plan.replication_factor <= MAX_REPLICATION_FACTOR:
            raise InvalidReplicationFactorError(
                f"a partition must have 1 to {MAX_REPLICATION_FACTOR} replicas, not {plan.replication_factor}"
            )
        self._image = image
        self._topic = topic
        self._wanted = plan.replication_factor
        self._racks = Racks(image.brokers.values())
        self._placement = placement
        placement.switch_topic(topic.partitions)
        self._loads = Counter(each for partition in topic.partitions for each in partition.target_replicas)

    def partitions(self) -> Iterator[tuple[str, int]]:
        for partition in self._topic.partitions:
            if len(partition.target_replicas) != self._wanted:
                yield self._topic.name, partition.partition

    def target(self, topic: TopicImage, partition: PartitionImage) -> Placed:
        """Return the partition's replicas with some appended or removed, to reach the new replication factor.

        The replicas that stay keep their order, except in an internal topic that gains replicas: its leaders
        host the groups or transactions, and are spread over the new brokers too. Raises
        InvalidReplicationFactorError if there are too few brokers.
        """
        check_idle(topic, partition)
        kept = list(partition.replicas)
        while len(kept) > self._wanted:
            kept.remove(self._dispensable(partition, kept))
        brokers = [self._image.brokers[each] for each in kept]
        found = self._placement.extend(brokers, self._wanted - len(kept))
        if found is None:
            raise InvalidReplicationFactorError(too_few(self._wanted, len(candidates(self._image))))
        if topic.internal and found.replicas:
            replicas = self._placement.lead([*kept, *found.replicas], instead_of=kept[0])
            return reordered(self._placement, partition, replicas, found)
        self._placement.recount(partition.replicas, [*kept, *found.replicas])
        directories = [partition.directory_ids[partition.replicas.index(each)] for each in kept]
        return Placed((*kept, *found.replicas), (*directories, *found.directory_ids))

    def _dispensable(self, partition: PartitionImage, kept: list[int]) -> int:
        """Choose which of the `kept` replicas to remove when the replication factor is lowered.

        In order of priority, prefer one that is out of sync, is not the leader, shares its rack with another
        replica, is on a broker with more of the topic's replicas, or comes later in the list.
        """
        racks = Counter(self._racks.of(kept))

        def rank(broker_id: int) -> tuple[bool, bool, bool, int, int]:
            (rack,) = self._racks.of([broker_id])
            return (
                broker_id not in partition.isr,
                broker_id != partition.leader,
                racks[rack] > 1,
                self._loads[broker_id],
                kept.index(broker_id),
            )

        gone = max(kept, key=rank)
        self._loads[gone] -= 1
        return gone
