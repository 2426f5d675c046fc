"""Reports what `streamctl cluster rebalance` would repair: rack violations and an uneven cluster.

This module performs no I/O.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from streamctl.text import counted
from streamkeep_common.balance import Replicas, siblings, survey
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, PartitionInfo, TopicInfo

ADVICE = "run `streamctl cluster rebalance`"


class Imbalance(NamedTuple):
    """One finding. The `kind` is `rack`, which names a topic, `balance` (`replicas` or `leaders`), or
    `machine`.
    """

    kind: str
    name: str
    problem: str


def target_replicas(partition: PartitionInfo) -> Replicas:
    """Return the replicas that the partition has once its reassignment, if any, completes."""
    removing = partition.removing_replicas
    return tuple(each for each in partition.replicas if each not in removing)


def imbalances(brokers: Sequence[BrokerInfo], topics: Sequence[TopicInfo]) -> list[Imbalance]:
    """Return the topics with rack violations, and then the uneven counts. Pass all brokers and topics."""
    placed = {topic.name: [target_replicas(each) for each in topic.partitions] for topic in topics}
    balance = survey(brokers, Counter(each for partitions in placed.values() for each in partitions))
    found = list(_of_racks(brokers, placed, balance.rack_violations))
    for name, verb, gap in (("replicas", "holds", balance.replicas), ("leaders", "leads", balance.leaders)):
        if gap is not None:
            most = counted(gap.most, "replica" if name == "replicas" else "partition")
            text = f"uneven: broker {gap.busiest} {verb} {most}, and broker {gap.idlest} {verb} {gap.fewest}"
            found.append(Imbalance("balance", name, f"{text}; {ADVICE}"))
    if warning := shared_machines(brokers, topics):
        found.append(Imbalance("machine", "shards", warning))
    return found


def shared_machines(brokers: Sequence[BrokerInfo], topics: Sequence[TopicInfo]) -> str | None:
    """Return a warning if any partition has several replicas on the shards of one machine."""
    others = siblings(brokers)
    host = {each.broker_id: each.address.rpartition(":")[0] for each in brokers}
    crowded = []
    for topic in sorted(topics, key=lambda each: each.name.startswith("__")) if others else ():
        for number, replicas in enumerate(map(target_replicas, topic.partitions)):
            pairs = [
                (a, b) for a in replicas for b in replicas if b in others.get(a, ()) and host[a] == host[b]
            ]
            if pairs:
                crowded.append((topic.name, number, *min(pairs)))
    if not crowded:
        return None
    name, number, one, other = crowded[0]
    return (
        f"replicas share a machine in {counted(len(crowded), 'partition')}, and would fail together: brokers "
        f"{one} and {other} both hold partition {number} of {name}; use at least as many machines as replicas"
    )


def _of_racks(
    brokers: Sequence[BrokerInfo], placed: dict[str, list[Replicas]], violations: frozenset[Replicas]
) -> Iterator[Imbalance]:
    rack_of = {broker.broker_id: broker.rack for broker in brokers}
    for name, partitions in placed.items():
        crowded = [number for number, each in enumerate(partitions) if each in violations]
        if crowded:
            racks = Counter(filter(None, map(rack_of.get, partitions[crowded[0]])))
            ((rack, count),) = racks.most_common(1)
            yield Imbalance(
                "rack",
                name,
                f"rack violation in {counted(len(crowded), 'partition')}: partition {crowded[0]} has {count} "
                f"replicas in rack {rack}; {ADVICE}",
            )
