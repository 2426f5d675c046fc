"""Finds the topics that have fewer replicas than a new one would get. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from streamctl.reports import health_kinds as kinds
from streamctl.reports.balance import target_replicas
from streamctl.reports.problems import Problem
from streamctl.text import counted
from streamkeep_common.balance import machine_count
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, TopicInfo

TOPICS_NAMED = 10


def few_replicas(
    brokers: Sequence[BrokerInfo], topics: Sequence[TopicInfo], default: int
) -> Iterator[Problem]:
    """Yield at most one notice. The topics that grow by themselves are left out."""
    wanted = min(default, machine_count([each for each in brokers if not each.draining]))
    factors = sorted(
        (min(len(target_replicas(each)) for each in topic.partitions), topic.name)
        for topic in topics
        if topic.partitions and not topic.internal and topic.replica_goal < wanted
    )
    if not (few := {name: factor for factor, name in factors if factor < wanted}):
        return
    listed = [f"{name} has {counted(factor, 'replica')}" for name, factor in few.items()][:TOPICS_NAMED]
    listed += [f"and {len(few) - TOPICS_NAMED} more have too few"] if len(few) > TOPICS_NAMED else []
    yield kinds.FEW_REPLICAS.of(
        "topics",
        topics=few,
        wanted=wanted,
        factors=", ".join(listed),
        first=factors[0][1],
        others=", and so on" if len(few) > 1 else "",
    )
