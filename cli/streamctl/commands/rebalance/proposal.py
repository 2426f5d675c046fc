"""Plans a rebalance of a live cluster, and describes the plan to the user."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from streamctl.commands.partition.planned import PlannedMove
from streamctl.commands.rebalance.layout import Partition
from streamctl.commands.rebalance.planner import Move, plan
from streamctl.errors import CommandError, ExitCode
from streamctl.reports.balance import target_replicas
from streamctl.reports.table import Table
from streamctl.text import brokers_text, counted, size_text
from streamkeep import StreamkeepError
from streamkeep.admin.placement import reassignments_of
from streamkeep_proto.v1.broker_pb2 import LogDir, LogDirState
from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterResponse, ReassignmentOutcome

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.rebalance.schedule import Key
    from streamkeep_common.balance import Replicas

USABLE_SHARE = 0.9
"""The share of a broker's free space that a rebalance may use."""


@dataclass(frozen=True, slots=True)
class Proposal:
    """A plan, and the cluster for which it was made. `begun` has the targets of moves in progress."""

    cluster: DescribeClusterResponse
    dirs: Mapping[int, Sequence[LogDir]]
    partitions: Sequence[Partition]
    begun: Mapping[Key, Replicas]
    moves: Sequence[Move]

    @property
    def after(self) -> list[Partition]:
        targets = {each.key: each.target for each in self.moves}
        return [each._replace(replicas=targets.get(each[:2], each.replicas)) for each in self.partitions]

    def planned_moves(self) -> list[PlannedMove]:
        return [
            PlannedMove(
                ReassignmentOutcome(
                    topic=each.partition.topic,
                    partition=each.partition.number,
                    from_replicas=each.partition.replicas,
                    to_replicas=each.target,
                    copies=each.copies,
                ),
                each.copied_bytes,
            )
            for each in self.moves
        ]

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

    def check_room(self) -> None:
        """Raise CommandError if a broker has no room for what the plan gives it."""
        before, after = _loads(self.partitions)[2], _loads(self.after)[2]
        for number in sorted({each for move in self.moves for each in move.copies} & self.dirs.keys()):
            online = [each for each in self.dirs[number] if each.state == LogDirState.ONLINE]
            free_bytes, more_bytes = sum(each.free_bytes for each in online), after[number] - before[number]
            if not online or more_bytes > USABLE_SHARE * free_bytes:
                raise CommandError(
                    f"broker {number} would grow by {size_text(max(more_bytes, 0))}, but its writable log "
                    f"directories have {size_text(free_bytes)} free; make room, or drain the broker"
                )


def _loads(partitions: Iterable[Partition]) -> tuple[Counter[int], Counter[int], Counter[int]]:
    replicas, leaders, sizes = Counter[int](), Counter[int](), Counter[int]()
    for each in partitions:
        replicas.update(each.replicas)
        leaders[each.replicas[0]] += 1
        sizes.update(dict.fromkeys(each.replicas, each.size_bytes))
    return replicas, leaders, sizes


async def propose(cluster: Cluster) -> Proposal:
    """Plan a rebalance. A partition that is being moved counts at its target."""
    described, topics = await asyncio.gather(
        cluster.admin.describe_cluster(), cluster.admin.describe_topics()
    )
    if described.stale:
        raise CommandError("the coordinators have no quorum, so nothing can be moved", ExitCode.UNAVAILABLE)
    live = [each.broker_id for each in described.brokers if not each.fenced]
    answers = await cluster.admin.describe_all_log_dirs(live) if live else {}
    dirs = {number: each for number, each in answers.items() if not isinstance(each, StreamkeepError)}
    sizes: Counter[tuple[bytes, int]] = Counter()
    for replica in (each for of_one in dirs.values() for log_dir in of_one for each in log_dir.replicas):
        key = replica.topic_id, replica.partition
        sizes[key] = max(sizes[key], replica.size_bytes)
    partitions = [
        Partition(topic.name, each.partition, target_replicas(each), sizes[topic.topic_id, each.partition])
        for topic in topics
        for each in topic.partitions
    ]
    if silent := [e.broker_id for e in described.brokers if e.broker_id not in dirs and not e.draining]:
        cluster.warn(
            f"No response from {brokers_text(silent)}: sizes may be too low, and moves may have to wait. "
            "If a broker is gone for good, run `streamctl broker drain` for it first."
        )
    if (hidden := described.partitions - len(partitions)) > 0:
        cluster.warn(f"The plan leaves out {counted(hidden, 'partition')} that could not be described.")
    begun: dict[Key, Replicas] = {
        move.topic_partition: move.target for topic in topics for move in reassignments_of(topic)
    }
    return Proposal(described, dirs, partitions, begun, plan(described.brokers, partitions))
