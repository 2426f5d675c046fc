"""Plans a rebalance or a drain of a live cluster, and describes the plan to the user."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from streamctl.commands.partition.planned import PlannedMove, check_plan
from streamctl.commands.rebalance.layout import Partition
from streamctl.commands.rebalance.planner import Move, plan, plan_drain
from streamctl.commands.rebalance.room import shortages
from streamctl.errors import CommandError, ExitCode
from streamctl.reports.balance import target_replicas
from streamctl.reports.set_aside import set_aside_ids
from streamctl.reports.table import Table
from streamctl.text import brokers_text, counted, size_text
from streamctl.ui.output import note
from streamkeep import StreamkeepError
from streamkeep.admin.placement import reassignments_of
from streamkeep_common.balance import Broker, Racks, Replicas, internal_replicas, machine_count
from streamkeep_common.errors import InvalidReplicaAssignmentError, to_proto
from streamkeep_common.progress import ProgressDeadline
from streamkeep_common.room import Key, Room
from streamkeep_proto.v1.broker_pb2 import LogDir
from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterResponse, ReassignmentOutcome, TopicInfo

if TYPE_CHECKING:
    from streamctl.cluster import Cluster

Planner = Callable[[Iterable[Broker], Iterable[Partition]], list[Move]]

UPKEEP_S = 25.0
"""How long the coordinator may take to extend the internal topics to a broker or a rack that has joined."""


@dataclass(frozen=True, slots=True)
class Proposal:
    """A plan, and the cluster for which it was made. `begun` has the targets of moves in progress.

    A move whose target is the partition's present replicas is one that a drain needs, but cannot make.
    """

    cluster: DescribeClusterResponse
    room: Room
    partitions: Sequence[Partition]
    begun: Mapping[Key, Replicas]
    moves: Sequence[Move]

    @property
    def hidden(self) -> int:
        """The number of partitions that the user may not describe."""
        return max(self.cluster.partitions - len(self.partitions), 0)

    @property
    def is_premature(self) -> bool:
        """Whether the coordinator is about to move or add replicas by itself, which outdates the plan."""
        live = [each for each in self.cluster.brokers if not (each.fenced or each.draining)]
        sound = [each for each in live if not each.HasField("set_aside")]
        available = {each.broker_id: each for each in sound if self.room.is_writable(each.broker_id)}
        racks, factors = Racks(self.cluster.brokers), Counter[str]()
        machines = machine_count(list(available.values()))
        if any(len(each.replicas) < min(each.replica_goal, machines) for each in self.partitions):
            return True
        for each in (it for it in self.partitions if it.is_internal):
            if racks.crowded_followers(each.replicas, available):
                return True
            factors[each.topic] = max(factors[each.topic], len(each.replicas))
        return any(each < internal_replicas(list(available.values())) for each in factors.values())

    @property
    def after(self) -> list[Partition]:
        targets = {each.key: each.target for each in self.moves}
        return [each._replace(replicas=targets.get(each[:2], each.replicas)) for each in self.partitions]

    def planned_moves(self) -> list[PlannedMove]:
        return [PlannedMove(_outcome(each), each.copied_bytes) for each in self.moves]

    def brokers_table(self) -> Table:
        """Return each broker's replicas, preferred leaders and bytes, before and after the rebalance."""
        texts: tuple[Callable[[int], str], ...] = (str, str, size_text)
        loads = list(zip(_loads(self.partitions), _loads(self.after), texts, strict=True))
        rows = [
            (
                each.broker_id,
                each.rack or None,
                *(f"{text(old[each.broker_id])} -> {text(new[each.broker_id])}" for old, new, text in loads),
            )
            for each in self.cluster.brokers
        ]
        return Table(("BROKER", "RACK", "REPLICAS", "LEADERS", "SIZE"), rows)

    def warnings(self) -> Iterator[str]:
        """Yield what the user should know before the plan is carried out."""
        brokers, racks = self.cluster.brokers, Racks(self.cluster.brokers)
        if silent := [e.broker_id for e in brokers if not (self.room.knows(e.broker_id) or e.draining)]:
            yield (
                f"No response from {brokers_text(silent)}: sizes may be too low, and moves may have to wait. "
                "If a broker is gone for good, run `streamctl broker drain` for it first."
            )
        if aside := sorted(set_aside_ids(brokers)):
            yield f"Set aside, and so avoided: {brokers_text(aside)}. Rebalance again after the repair."
        if self.hidden:
            yield (
                f"The plan leaves out {counted(self.hidden, 'partition')} that could not be described, so "
                "their room is not checked."
            )
        crowded = [
            it
            for it in self.moves
            if _fullest(racks, it.target)[1] > _fullest(racks, it.partition.replicas)[1]
        ]
        if crowded:
            (topic, number), (rack, count) = crowded[0].key, _fullest(racks, crowded[0].target)
            kind, place = "rack", f"in rack {rack}"
            if isinstance(rack, int):
                kind, place = "machine", f"on that of broker {rack}"
            yield (
                f"Warning: more replicas will share a {kind} in {counted(len(crowded), 'partition')}, and "
                f"would fail together: {topic}:{number} will have {count} {place}."
            )
        if shrunk := sorted({it.partition.topic for it in self.moves if len(it.removed) > len(it.copies)}):
            yield f"Warning: for lack of brokers, these topics will have fewer replicas: {', '.join(shrunk)}."

    def check(self, at_once: int) -> None:
        """Raise CommandError if a replica has no destination, or a file system has no room for the plan."""
        check_plan(self.planned_moves())
        for number in sorted({each for move in self.moves for each in move.copies}):
            if not self.room.is_writable(number):
                raise CommandError(f"broker {number} has no writable log directory; make room, or drain it")
        for shortage in shortages(self.room, at_once) if self.moves else ():
            raise CommandError(shortage)


def _outcome(move: Move) -> ReassignmentOutcome:
    topic, number = move.key
    if move.target == move.partition.replicas:
        error = InvalidReplicaAssignmentError(
            f"no other live broker has room for a replica of {topic}-{number}: add a broker, or lower the "
            "replication factor"
        )
        return ReassignmentOutcome(topic=topic, partition=number, error=to_proto(error))
    return ReassignmentOutcome(
        topic=topic,
        partition=number,
        from_replicas=move.partition.replicas,
        to_replicas=move.target,
        copies=move.copies,
    )


def _fullest(racks: Racks, replicas: Replicas) -> tuple[str | int, int]:
    return Counter(racks.of(replicas)).most_common(1)[0]


def _loads(partitions: Iterable[Partition]) -> tuple[Counter[int], Counter[int], Counter[int]]:
    replicas, leaders, sizes = Counter[int](), Counter[int](), Counter[int]()
    for each in partitions:
        replicas.update(each.replicas)
        leaders[each.replicas[0]] += 1
        sizes.update(dict.fromkeys(each.replicas, each.size_bytes))
    return replicas, leaders, sizes


async def propose_rebalance(cluster: Cluster, planner: Planner = plan) -> Proposal:
    """Plan a rebalance as soon as the coordinator has begun its own moves, or after UPKEEP_S."""
    deadline = ProgressDeadline(UPKEEP_S, cluster.client.clock)
    proposal = await propose(cluster, planner=planner)
    if proposal.is_premature:
        note("Waiting for the cluster to extend its topics to the new brokers.")
    while proposal.is_premature and not deadline.has_passed:
        await asyncio.sleep(1)
        proposal = await propose(cluster, planner=planner)
    return proposal


async def propose(cluster: Cluster, *, draining: int = 0, planner: Planner = plan) -> Proposal:
    """Plan a rebalance, or only the moves that empty the broker `draining`."""
    described, topics = await asyncio.gather(
        cluster.admin.describe_cluster(), cluster.admin.describe_topics()
    )
    if described.stale:
        raise CommandError("the coordinators have no quorum, so nothing can be moved", ExitCode.UNAVAILABLE)
    live = [each.broker_id for each in described.brokers if not each.fenced]
    answers = await cluster.admin.describe_all_log_dirs(live) if live else {}
    dirs = {number: each for number, each in answers.items() if not isinstance(each, StreamkeepError)}
    return proposal_for(described, topics, dirs, draining=draining, planner=planner)


def proposal_for(
    cluster: DescribeClusterResponse,
    topics: Sequence[TopicInfo],
    dirs: Mapping[int, Sequence[LogDir]],
    *,
    draining: int = 0,
    planner: Planner = plan,
) -> Proposal:
    """Like `propose`, given the cluster's state. A partition that is being moved counts at its target."""
    for broker in cluster.brokers:
        broker.draining |= broker.broker_id == draining
    partitions = _partitions(topics, dirs)
    minimums = {int(it.value) for topic in topics for it in topic.settings if it.name == "min_free_bytes"}
    room, begun = Room(cluster.brokers, dirs, minimums), {}
    for each in (move for topic in topics for move in reassignments_of(topic)):
        key: Key = each.topic_partition
        room.move(key, partitions[key].size_bytes, each.adding, each.removing)
        if not draining or draining in each.target + each.removing:
            begun[key] = each.target
    listed, aside = list(partitions.values()), set_aside_ids(cluster.brokers)
    if draining:
        live = {each.broker_id for each in cluster.brokers if not each.fenced}
        moves = plan_drain(cluster.brokers, listed, draining, live, room, aside=aside)
    else:
        wanted = (each for each in planner(cluster.brokers, listed) if aside.isdisjoint(each.copies))
        moves = [each.counted_in(room) for each in wanted]
    return Proposal(cluster, room, listed, begun, moves)


def _partitions(topics: Sequence[TopicInfo], dirs: Mapping[int, Sequence[LogDir]]) -> dict[Key, Partition]:
    sizes: Counter[tuple[bytes, int]] = Counter()
    for replica in (each for of_one in dirs.values() for log_dir in of_one for each in log_dir.replicas):
        key = replica.topic_id, replica.partition
        sizes[key] = max(sizes[key], replica.size_bytes)
    return {
        (topic.name, each.partition): Partition(
            topic.name,
            each.partition,
            target_replicas(each),
            sizes[topic.topic_id, each.partition],
            topic.internal,
            topic.replica_goal,
        )
        for topic in topics
        for each in topic.partitions
    }
