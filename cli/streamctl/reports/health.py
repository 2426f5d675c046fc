"""Finds a cluster's health problems: in the quorum, brokers, partitions and consumer groups."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from streamctl.reports.quorum import member_state
from streamctl.reports.table import Table
from streamctl.reports.topics import partition_state, required_isr_of
from streamctl.text import counted
from streamkeep import AtTime, CommittedOffset, StreamkeepError, TopicPartition
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_proto.v1.broker_pb2 import BrokerLoad, LogDir, LogDirState
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, TopicInfo
from streamkeep_proto.v1.raft_pb2 import MEMBER_UNREACHABLE, DescribeQuorumResponse, MemberStatus

if TYPE_CHECKING:
    from streamctl.cluster import Cluster

BEHIND_MS = 60_000
"""A consumer group is reported as behind once its oldest unread record is this old."""

SAMPLE_INTERVAL_S = 1.0


@dataclass(frozen=True, slots=True)
class Problem:
    """A problem, and the `name` of what it affects. `kind` is a category such as broker or partition."""

    kind: str
    name: str
    problem: str


@dataclass(frozen=True, slots=True)
class ClusterState:
    """The cluster state that the health check examines.

    `dirs` has each unfenced broker's log directories, or the error from asking for them. `loads` has the load
    of each broker that reported it.
    """

    quorum: DescribeQuorumResponse
    brokers: Sequence[BrokerInfo]
    topics: Sequence[TopicInfo]
    dirs: Mapping[int, Sequence[LogDir] | StreamkeepError]
    loads: Mapping[int, BrokerLoad] = field(default_factory=dict)


async def check_health(cluster: Cluster) -> list[Problem]:
    """Return the problems of the quorum, brokers, partitions and groups, in that order."""
    described, quorum, topics = await asyncio.gather(
        cluster.admin.describe_cluster(), cluster.quorum(), cluster.admin.describe_topics()
    )
    alive = [broker.broker_id for broker in described.brokers if not broker.fenced]
    dirs = await cluster.admin.describe_all_log_dirs(alive) if alive else {}
    responding = [number for number, each in dirs.items() if not isinstance(each, StreamkeepError)]
    found = problems(
        ClusterState(quorum, described.brokers, topics, dirs, await broker_loads(cluster, responding))
    )
    return [*found, *await group_problems(cluster)] if alive else found


async def broker_loads(cluster: Cluster, broker_ids: Sequence[int]) -> dict[int, BrokerLoad]:
    """Return the load that each broker reports.

    A broker is left out if its request fails, for example because it runs an older version or the user is not
    authorized.
    """
    loads: dict[int, BrokerLoad] = {}

    async def ask(broker_id: int) -> None:
        with suppress(StreamkeepError):
            loads[broker_id] = await cluster.admin.describe_broker_load(broker_id)

    await asyncio.gather(*map(ask, broker_ids))
    return loads


def problems(found: ClusterState) -> list[Problem]:
    """Return the problems of the quorum, brokers and partitions. A replica move is not a problem."""
    return [*_of_quorum(found.quorum), *_of_brokers(found), *_of_partitions(found.topics)]


def _of_quorum(quorum: DescribeQuorumResponse) -> Iterator[Problem]:
    if quorum.stale:
        yield Problem("quorum", quorum.cluster_id, "no quorum: metadata cannot change")
    for member in quorum.members:
        if member.state == MEMBER_UNREACHABLE or member.trouble:
            yield Problem("coordinator", str(member.coordinator_id), _coordinator_problem(member))


def _coordinator_problem(member: MemberStatus) -> str:
    return ": ".join(filter(None, (member_state(member), member.trouble)))


def _of_brokers(found: ClusterState) -> Iterator[Problem]:
    for broker in found.brokers:
        if broker.fenced:
            yield Problem("broker", str(broker.broker_id), "fenced: it has no session with the coordinators")
    for number, load in sorted(found.loads.items()):
        if load.overloaded:
            lag = f"its event loop is {load.event_loop_lag_ms} ms late"
            yield Problem("broker", str(number), f"overloaded: it is slowing producers down, and {lag}")
    for number, dirs in found.dirs.items():
        if isinstance(dirs, StreamkeepError):
            yield Problem("broker", str(number), f"does not respond: {dirs.message or dirs}")
            continue
        for each in dirs:
            if each.state != LogDirState.ONLINE:
                state = LogDirState.Name(each.state).lower().replace("_", "-")
                reason = f": {each.reason}" if each.reason else ""
                yield Problem("log-dir", f"{number}:{each.path}", f"{state}{reason}")


def _of_partitions(topics: Sequence[TopicInfo]) -> Iterator[Problem]:
    for topic in topics:
        required_isr = required_isr_of(topic)
        for each in topic.partitions:
            state = partition_state(each, required_isr)
            if state != "ok" and not state.startswith(("adds", "removes")):
                yield Problem("partition", f"{topic.name}:{each.partition}", state)


class Lag(NamedTuple):
    """A group's lag in records, and whether any of those records is older than `BEHIND_MS`."""

    records: int
    is_behind: bool


async def group_problems(cluster: Cluster) -> list[Problem]:
    """Return a problem for each consumer group that is over a minute behind and whose lag is growing.

    Empty groups are skipped, because they may be stopped on purpose. If any group is behind, this takes an
    extra second to sample the lag again.
    """
    try:
        before = await _lags(cluster)
        if not any(lag.is_behind for lag in before.values()):
            return []
        await asyncio.sleep(SAMPLE_INTERVAL_S)
        return list(falling_behind(before, await _lags(cluster)))
    except StreamkeepError as error:
        return [Problem("group", "all", f"cannot determine the lag: {error.message or error}")]


async def _lags(cluster: Cluster) -> dict[str, Lag]:
    names = [group.group for group in await cluster.admin.list_groups() if group.members]
    if not names:
        return {}
    committed = (await cluster.admin.list_group_offsets(names)).succeeded
    partitions = dict.fromkeys(each for offsets in committed.values() for each in offsets)
    since = AtTime(RealClock().now_ms() - BEHIND_MS)
    latest, recent = await asyncio.gather(
        cluster.admin.list_offsets(dict.fromkeys(partitions, "latest"), skip_markers=True),
        cluster.admin.list_offsets(dict.fromkeys(partitions, since)),
    )
    ends = {each: offset.offset for each, offset in latest.succeeded.items()}
    starts = {each: offset.offset for each, offset in recent.succeeded.items()}
    return {name: lag_of(offsets, ends, starts) for name, offsets in committed.items()}


def lag_of(
    committed: Mapping[TopicPartition, CommittedOffset],
    ends: Mapping[TopicPartition, int],
    recent: Mapping[TopicPartition, int],
) -> Lag:
    """Compute a group's lag, and whether any of its unread records is more than a minute old.

    `recent` has each partition's first offset written in the last minute, or -1 if there is none. Partitions
    whose leaders did not respond are skipped, because they are reported separately.
    """
    known = {each: commit.offset for each, commit in committed.items() if each in ends and each in recent}
    return Lag(
        sum(max(0, ends[each] - offset) for each, offset in known.items()),
        any(offset < (recent[each] if recent[each] >= 0 else ends[each]) for each, offset in known.items()),
    )


def falling_behind(before: Mapping[str, Lag], after: Mapping[str, Lag]) -> Iterator[Problem]:
    """Yield a problem for each group that is behind and whose lag grew between the two samples."""
    for name, lag in after.items():
        more = lag.records - before.get(name, lag).records
        if lag.is_behind and more > 0:
            left = counted(lag.records, "record")
            yield Problem(
                "group", name, f"{left} behind, growing by {round(more / SAMPLE_INTERVAL_S)} per second"
            )


def health_fields(found: Sequence[Problem]) -> dict[str, object]:
    return {"healthy": not found, "problems": [asdict(each) for each in found]}


def problems_table(found: Sequence[Problem]) -> Table:
    return Table(("WHAT", "NAME", "PROBLEM"), [(each.kind, each.name, each.problem) for each in found])
