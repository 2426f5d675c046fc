"""Reports what `streamctl cluster rebalance` would repair: rack violations and an uneven cluster.

This module performs no I/O.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from streamctl.reports import health_kinds as kinds
from streamctl.reports.problems import Problem
from streamctl.text import counted
from streamkeep_common.balance import Replicas, siblings, survey
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, PartitionInfo, TopicInfo


def target_replicas(partition: PartitionInfo) -> Replicas:
    """Return the replicas that the partition has once its reassignment, if any, completes."""
    removing = partition.removing_replicas
    return tuple(each for each in partition.replicas if each not in removing)


def imbalances(brokers: Sequence[BrokerInfo], topics: Sequence[TopicInfo]) -> list[Problem]:
    """Return the topics with rack violations, and then the uneven counts. Pass all brokers and topics."""
    placed = {topic.name: [target_replicas(each) for each in topic.partitions] for topic in topics}
    balance = survey(brokers, Counter(each for partitions in placed.values() for each in partitions))
    found = list(_of_racks(brokers, placed, balance.rack_violations))
    gaps = (
        ("replicas", "replica", (), balance.replicas),
        ("leaders", "partition", ("leaders",), balance.leaders),
    )
    found += [
        kinds.UNEVEN_BROKERS.of(
            name,
            *case,
            busiest=gap.busiest,
            most=counted(gap.most, noun),
            idlest=gap.idlest,
            fewest=gap.fewest,
        )
        for name, noun, case, gap in gaps
        if gap is not None
    ]
    if warning := shared_machines(brokers, topics):
        found.append(warning)
    return found


def shared_machines(brokers: Sequence[BrokerInfo], topics: Sequence[TopicInfo]) -> Problem | None:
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
    every = [each.name for each in topics]  # The example can be from any topic.
    amount = counted(len(crowded), "partition")
    return kinds.SHARED_MACHINE.of(
        "shards", topics=every, amount=amount, one=one, other=other, number=number, example=name
    )


def _of_racks(
    brokers: Sequence[BrokerInfo], placed: dict[str, list[Replicas]], violations: frozenset[Replicas]
) -> Iterator[Problem]:
    rack_of = {broker.broker_id: broker.rack for broker in brokers}
    for name, partitions in placed.items():
        crowded = [number for number, each in enumerate(partitions) if each in violations]
        if crowded:
            racks = Counter(filter(None, map(rack_of.get, partitions[crowded[0]])))
            ((rack, count),) = racks.most_common(1)
            amount = counted(len(crowded), "partition")
            yield kinds.RACK_VIOLATION.of(
                name, topics=[name], amount=amount, number=crowded[0], replicas=count, rack=rack
            )
