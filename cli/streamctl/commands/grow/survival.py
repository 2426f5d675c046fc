"""Checks that a cluster would keep taking writes without any one machine. This module performs no I/O."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from streamctl.commands.grow.planner import REPLICAS, is_left_out
from streamctl.commands.grow.servers import Servers, machine_of
from streamctl.reports.topics import required_isr_of
from streamctl.text import counted
from streamkeep_common.findings import listed
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.raft_pb2 import MEMBER_UNREACHABLE

_OF_TOPICS = {
    "few-replicas": "These topics have replicas on fewer than three machines: {}. If a program has just "
    "created them, remove its replication factor. Then run this command again.",
    "min-isr-too-high": "These topics would refuse writes, because fewer replicas than their "
    "min_insync_replicas would remain: {}. Run `streamctl topic alter TOPIC --set min_insync_replicas=2`.",
    "out-of-sync": "These topics have too few replicas in sync: {}. `streamctl cluster health` says why.",
}

PASSING = frozenset({"out-of-sync", "quorum"})
"""The codes of the weaknesses that may end by themselves."""


class Remark(NamedTuple):
    """Something that the user must know or do. `text` may abridge the list of `topics`."""

    code: str
    text: str
    topics: Sequence[str] = ()


def weaknesses(servers: Servers, topics: Sequence[TopicInfo], left_out: Sequence[str]) -> Iterator[Remark]:
    """Yield each reason why losing one machine could stop the quorum, or a topic that is not left out."""
    addresses, voters = servers.member_addresses(), [each for each in servers.quorum.members if each.voter]
    live = [machine_of(addresses[it.coordinator_id]) for it in voters if it.state != MEMBER_UNREACHABLE]
    if servers.quorum.stale or 2 * _survivors(live) <= len(voters):
        yield Remark("quorum", "The quorum would lose its majority. See `streamctl quorum status`.")
    if (hidden := servers.cluster.partitions - sum(len(each.partitions) for each in topics)) > 0:
        yield Remark(
            "not-described",
            f"{counted(hidden, 'partition')} could not be described, and so not be grown or checked. Run "
            "this command as a user who may describe and alter all topics.",
        )
    machines, names = servers.broker_machines(), defaultdict[str, list[str]](list)
    for topic in topics:
        if not is_left_out(topic.name, left_out, is_internal=topic.internal):
            for code in set(_codes(topic, machines)):
                names[code].append(topic.name)
    for code in sorted(names):
        yield Remark(code, _OF_TOPICS[code].format(listed(names[code])), names[code])


def _codes(topic: TopicInfo, machines: Mapping[int, str]) -> Iterator[str]:
    for each in topic.partitions:
        required = min(required_isr_of(topic), len(each.replicas))
        if len(set(map(machines.get, each.replicas))) < REPLICAS:
            yield "few-replicas"
        elif _survivors(map(machines.get, each.replicas)) < required:
            yield "min-isr-too-high"
        elif not each.leader or _survivors(map(machines.get, each.isr)) < required:
            yield "out-of-sync"


def _survivors(machines: Iterable[str | None]) -> int:
    """Given the machine of each server, return how many servers remain without the machine that has most."""
    counts = Counter(machines)
    return counts.total() - max(counts.values(), default=0)
