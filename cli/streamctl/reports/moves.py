"""Reports the progress of partition reassignments, in bytes copied."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from streamctl.reports.table import Table
from streamctl.text import size_text

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep.admin.placement import Reassignment
    from streamkeep_proto.v1.broker_pb2 import LogDirReplica

DISKS_NAMED = 3


@dataclass(frozen=True, slots=True)
class MoveProgress:
    """The progress of a partition reassignment.

    `total_bytes` is the size of the leader's log times the number of replicas being added. Both byte counts
    are 0 if the leader did not report its size.
    """

    move: Reassignment
    copied_bytes: int
    total_bytes: int

    @property
    def percent(self) -> int | None:
        return self.copied_bytes * 100 // self.total_bytes if self.total_bytes else None


async def moves_in_progress(cluster: Cluster, topics: Iterable[str] = ()) -> list[MoveProgress]:
    """Return the progress of the reassignments in these topics, or in all topics if none are named."""
    moves = await cluster.admin.list_reassignments(topics)
    if not moves:
        return []
    brokers = {broker for move in moves for broker in (move.leader, *move.adding) if broker}
    sizes = await cluster.admin.replica_sizes(brokers)
    return [_progress(move, sizes.get(move.topic_partition, {})) for move in moves]


def _progress(move: Reassignment, replicas: Mapping[int, LogDirReplica]) -> MoveProgress:
    if move.leader not in replicas:
        return MoveProgress(move, 0, 0)
    log_bytes = replicas[move.leader].size_bytes
    copied = sum(
        log_bytes if broker in move.isr else min(replicas[broker].size_bytes, log_bytes)
        for broker in move.adding
        if broker in replicas
    )
    return MoveProgress(move, copied, log_bytes * len(move.adding))


async def disk_trouble(cluster: Cluster, brokers: Collection[int]) -> str:
    """Return a clause for each of these brokers' log directories that takes no writes, to explain a stall."""
    from streamkeep_common.errors import StreamkeepError
    from streamkeep_proto.v1.broker_pb2 import LogDirState

    try:
        answers = await cluster.admin.describe_all_log_dirs(sorted(brokers)) if brokers else {}
    except StreamkeepError as error:
        return f"; the brokers' disks could not be checked: {error.message}"
    clauses = [
        f"; log directory {each.path} of broker {broker} is "
        f"{LogDirState.Name(each.state).lower().replace('_', '-')} ({each.reason.rstrip('.')})"
        for broker, dirs in answers.items()
        if not isinstance(dirs, StreamkeepError)
        for each in dirs
        if each.state != LogDirState.ONLINE
    ]
    more = "; `streamctl cluster health` lists more" if len(clauses) > DISKS_NAMED else ""
    return "".join(clauses[:DISKS_NAMED]) + more


def move_fields(progress: MoveProgress) -> dict[str, object]:
    move = progress.move
    return {
        "topic": move.topic_partition.topic,
        "partition": move.topic_partition.partition,
        "leader": move.leader or None,
        "target": list(move.target),
        "adding": list(move.adding),
        "removing": list(move.removing),
        "isr": list(move.isr),
        "copied_bytes": progress.copied_bytes,
        "total_bytes": progress.total_bytes,
        "rate_bytes": move.rate_bytes or None,
    }


def moves_table(moves: Sequence[MoveProgress]) -> Table:
    columns = ("TOPIC", "PARTITION", "LEADER", "TARGET", "ADDING", "REMOVING", "ISR", "COPIED", "RATE")
    rows = [
        (
            each.move.topic_partition.topic,
            each.move.topic_partition.partition,
            each.move.leader or None,
            each.move.target,
            each.move.adding,
            each.move.removing,
            each.move.isr,
            None if each.percent is None else f"{each.percent} % of {size_text(each.total_bytes)}",
            f"{size_text(each.move.rate_bytes)}/s" if each.move.rate_bytes else None,
        )
        for each in moves
    ]
    return Table(columns, rows)
