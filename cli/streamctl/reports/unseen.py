"""Finds the problems that no listed broker or partition shows: what is absent, hidden, or still to come."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from streamctl.reports.few_replicas import few_replicas
from streamctl.reports.problems import Notice, Problem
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
    of_servers = [
        each
        for role, found in zip(roles, answers, strict=True)
        for each in (*of_files(role, found), *of_connections(role, found))
    ]
    factors = [each.get("default_replication_factor") for it in answers for each in it.succeeded.values()]
    default = min((int(each.value) for each in factors if each is not None), default=1)
    few = few_replicas(described.brokers, topics, default)
    return [*of_counts(described, topics), *await doubt_problems(cluster, described), *of_servers, *few]


def of_counts(described: DescribeClusterResponse, topics: Sequence[TopicInfo]) -> Iterator[Problem]:
    """Yield the problems that follow from the cluster's counts. `topics` are those that the user may see."""
    if not described.brokers:
        yield Problem(
            "cluster",
            described.cluster_id,
            "has no brokers: start them; if they refuse to join, the coordinators may have lost their data "
            "and formed a new cluster",
        )
    leaders = [each.leader for topic in topics for each in topic.partitions]
    if (hidden := described.partitions - len(leaders)) <= 0:
        return
    if (offline := min(described.offline_partitions - leaders.count(0), hidden)) > 0:
        yield hidden_offline(described.cluster_id, offline)
    yield Notice(
        "cluster",
        described.cluster_id,
        f"could not check {counted(hidden, 'partition')} without `describe` on their topics",
    )


def hidden_offline(cluster_id: str, partitions: int) -> Problem:
    text = f"no leader in {counted(partitions, 'partition')} of topics that you may not describe"
    return Problem("cluster", cluster_id, text)


def of_files(role: str, servers: Mapping[int, Settings | StreamkeepError]) -> Iterator[Problem]:
    """Yield a notice for each server whose TLS files are unusable. It may still have earlier ones."""
    for number, settings in servers.items():
        if isinstance(settings, StreamkeepError):
            yield Notice(role, str(number), f"could not check its TLS files: {settings.message or settings}")
            continue
        for each in settings.values():
            if each.problem:
                text = (
                    f"has unusable TLS files ({each.name}): {each.problem}; replace them, without a restart"
                )
                yield Notice(role, str(number), text)


def of_connections(role: str, servers: Mapping[int, Settings | StreamkeepError]) -> Iterator[Problem]:
    """Yield a notice for each limit on connections that a server is near, with who holds the most."""
    for number, settings in servers.items():
        if not isinstance(settings, StreamkeepError):
            yield from (
                Notice(role, str(number), each.shortage) for each in settings.values() if each.shortage
            )
