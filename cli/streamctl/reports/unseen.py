"""Finds the problems that no listed broker or partition shows: what is absent, hidden, or still to come."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.certificates import expiry_problems
from streamctl.reports.few_replicas import few_replicas
from streamctl.reports.problems import Problem
from streamctl.reports.set_aside import doubt_problems
from streamctl.text import counted
from streamkeep import StreamkeepError
from streamkeep_proto.v1.raft_pb2 import MEMBER_UNREACHABLE

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep.admin.settings import Settings
    from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterResponse, TopicInfo
    from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse


async def unseen_problems(
    cluster: Cluster,
    described: DescribeClusterResponse,
    quorum: DescribeQuorumResponse,
    topics: Sequence[TopicInfo],
    brokers: Sequence[int],
) -> list[Problem]:
    """Compare the cluster's counts with `topics`, and ask the coordinators and these `brokers` for faults."""
    members = [each.coordinator_id for each in quorum.members if each.state != MEMBER_UNREACHABLE]
    admin = cluster.admin
    asked = {
        "coordinator": (admin.describe_settings_of_coordinators, members),
        "broker": (admin.describe_settings_of_brokers, brokers),
    }
    roles = [role for role, (_, ids) in asked.items() if ids]
    answers = await asyncio.gather(*(ask(ids) for ask, ids in asked.values() if ids))
    now_ms = cluster.client.clock.now_ms()
    of_servers = [
        each
        for role, found in zip(roles, answers, strict=True)
        for each in (
            *of_files(role, found),
            *expiry_problems(role, found, now_ms),
            *of_connections(role, found),
        )
    ]
    factors = [each.get("default_replication_factor") for it in answers for each in it.succeeded.values()]
    default = min((int(each.value) for each in factors if each is not None), default=1)
    few = few_replicas(described.brokers, topics, default)
    return [*of_counts(described, topics), *await doubt_problems(cluster, described), *of_servers, *few]


def of_counts(described: DescribeClusterResponse, topics: Sequence[TopicInfo]) -> Iterator[Problem]:
    """Yield the problems that follow from the cluster's counts. `topics` are those that the user may see."""
    if not described.brokers:
        yield kinds.NO_BROKERS.of(described.cluster_id)
    leaders = [each.leader for topic in topics for each in topic.partitions]
    if (hidden := described.partitions - len(leaders)) <= 0:
        return
    if (offline := min(described.offline_partitions - leaders.count(0), hidden)) > 0:
        yield hidden_offline(described.cluster_id, offline)
    yield kinds.PARTITIONS_UNCHECKED.of(described.cluster_id, amount=counted(hidden, "partition"))


def hidden_offline(cluster_id: str, partitions: int) -> Problem:
    return kinds.HIDDEN_NO_LEADER.of(cluster_id, amount=counted(partitions, "partition"))


def of_files(role: str, servers: Mapping[int, Settings | StreamkeepError]) -> Iterator[Problem]:
    """Yield a notice for each server whose TLS files are unusable. It may still have earlier ones."""
    for number, settings in servers.items():
        if isinstance(settings, StreamkeepError):
            yield kinds.TLS_FILES_UNCHECKED[role].of_failure(number, settings)
            continue
        for each in settings.values():
            if each.problem:
                yield kinds.TLS_FILES_UNUSABLE[role].of(number, setting=each.name, reason=each.problem)


def of_connections(role: str, servers: Mapping[int, Settings | StreamkeepError]) -> Iterator[Problem]:
    """Yield a notice for each limit on connections that a server is near, with who holds the most."""
    for number, settings in servers.items():
        if not isinstance(settings, StreamkeepError):
            yield from (
                kinds.CONNECTIONS_NEAR_LIMIT[role].of(number, report=each.shortage)
                for each in settings.values()
                if each.shortage
            )
