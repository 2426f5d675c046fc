"""Clusters of 3 to 48 brokers under random creations, outages, additions, drains and rebalances.

The checks here do not use the product's own rules for racks and evenness. `PLACEMENT_SEEDS` runs more seeds.
"""

from __future__ import annotations

import os
import random
from collections import Counter

import pytest

from streamctl.reports.balance import imbalances
from streamkeep_common.limits import MIB
from streamkeep_common.topics import OFFSETS_TOPIC
from streamkeep_coordinator.metadata.elections import elect
from streamkeep_coordinator.metadata.placement.balance_counter import BalanceCounter
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, PartitionInfo, TopicInfo
from tests.support.placed_cluster import PlacedCluster

SEEDS = int(os.environ.get("PLACEMENT_SEEDS", "30"))


def rack_of(cluster, number):
    return cluster.image.brokers[number].rack or number


def racks_used(cluster, replicas):
    return len({rack_of(cluster, each) for each in replicas})


def crowded(cluster):
    """The partitions that use fewer racks than they could."""
    racks = racks_used(cluster, cluster.members)
    return {
        each[:2]
        for each in cluster.partitions
        if racks_used(cluster, each.replicas) < min(racks, len(each.replicas))
    }


def check_even(cluster):
    """No replica can move to a broker that has two fewer, unless its new rack would then have more of it."""
    counts = Counter(number for each in cluster.partitions for number in each.replicas)
    assert set(counts) <= set(cluster.members)
    for replicas in {each.replicas for each in cluster.partitions}:
        held = Counter(rack_of(cluster, each) for each in replicas)
        for old in replicas:
            for new in cluster.members:
                if new not in replicas and counts[old] - counts[new] >= 2:
                    assert rack_of(cluster, new) != rack_of(cluster, old)
                    assert held[rack_of(cluster, new)] >= held[rack_of(cluster, old)]


def check_failover(cluster):
    """Ask the real election who takes over. The fair share is among the brokers that racks allow to."""
    for failed in cluster.members:
        cluster.fence(failed)
        heirs = Counter(
            elect(
                cluster.image, each._replace(leader=failed, isr=each.replicas), min_insync_replicas=1
            ).leader
            for topic in cluster.image.topics_of(failed)
            for each in topic.partitions
            if each.replicas[0] == failed and len(each.replicas) > 1
        )
        cluster.fence(failed, fenced=False)
        able = sum(rack_of(cluster, each) != rack_of(cluster, failed) for each in cluster.members)
        fair = heirs.total() / (able or len(cluster.members) - 1)
        assert max(heirs.values(), default=0) <= 2 * fair + 2, (failed, heirs)


def check_rebalance(cluster):
    factors = {each[:2]: len(each.replicas) for each in cluster.partitions}
    cluster.rebalance()
    assert {each[:2]: len(set(each.replicas)) for each in cluster.partitions} == factors
    assert not crowded(cluster)
    check_even(cluster)
    check_failover(cluster)
    assert cluster.survey() == (frozenset(), None, None)
    assert cluster.plan() == []


def create(cluster, rng):
    name = cluster.create(rng.choice([1, 1, 3, 6, 12, 24, 100]), rng.choice([1, 2, 3, 3, 3]))
    size_bytes = rng.choice([0, MIB, 100 * MIB])
    for each in cluster.image.topic(name).partitions:
        cluster.sizes[name, each.partition] = rng.randint(0, size_bytes)


@pytest.mark.parametrize("seed", range(SEEDS))
def test_racks_stay_diverse_and_a_rebalance_leaves_the_cluster_even(seed):
    rng = random.Random(seed)
    names = rng.choice([[""], ["a"], "ab", "abc", "abc", "abcde", ["", "a", "b"]])
    cluster = PlacedCluster(rng.choices(names, k=rng.choice([3, 4, 6, 12, rng.randint(3, 48)])))
    for step in rng.choices(["create", "outage", "add", "drain", "rebalance"], [6, 2, 2, 1, 1], k=16):
        before = crowded(cluster)
        if step == "create":
            create(cluster, rng)
        elif step == "outage":
            rack = rack_of(cluster, rng.choice(cluster.members))
            down = [each for each in cluster.members if rack_of(cluster, each) == rack][
                : len(cluster.members) - 1
            ]
            for each in down:
                cluster.fence(each)
            create(cluster, rng)
            for each in down:
                cluster.fence(each, fenced=False)
        elif step == "add":
            for _ in range(min(rng.choice([1, 3, 12]), 48 - len(cluster.members))):
                cluster.add(rng.choice(names))
        elif step == "drain" and len(cluster.members) > 3:
            cluster.drain(rng.choice(cluster.members))
        elif step == "rebalance":
            check_rebalance(cluster)
        assert step == "add" or crowded(cluster) <= before
    check_rebalance(cluster)


@pytest.mark.parametrize(("topics", "partitions"), [(200, 1), (10, 24), (2, 500)])
@pytest.mark.parametrize("replicas", [2, 3])
@pytest.mark.parametrize("racks", [[""] * 4, [""] * 12, [""] * 30, "abc" * 4, sorted("abc" * 16)], ids=len)
def test_new_topics_are_even_and_fail_over_to_many_brokers(racks, replicas, topics, partitions):
    cluster = PlacedCluster(racks)
    for _ in range(topics):
        cluster.create(partitions, replicas)
    check_failover(cluster)
    assert cluster.survey() == (frozenset(), None, None)


@pytest.mark.parametrize("racks", [[""] * 3, "abc"])
def test_a_cluster_that_doubles_copies_half_and_every_topic_uses_the_new_brokers(racks):
    cluster = PlacedCluster(racks)
    cluster.use_a_group()
    for _ in range(4):
        cluster.create(25, 3)
    for rack in racks:
        cluster.add(rack)
    assert cluster.survey().replicas == (1, 150, 4, 0)

    moves = cluster.rebalance()

    assert 225 <= sum(len(each.copies) for each in moves) <= 225 * 1.05
    assert cluster.image.replica_counts == dict.fromkeys(range(1, 7), 75)
    assert Counter(each.replicas[0] for each in cluster.partitions) == dict.fromkeys(range(1, 7), 25)
    for topic in cluster.image.topics.values():
        leaders = Counter(each.replicas[0] for each in topic.partitions)
        assert len(leaders) == 6
        assert max(leaders.values()) - min(leaders.values()) <= 2


def test_large_partitions_are_exchanged_for_small_ones():
    cluster = PlacedCluster([""] * 4)
    cluster.create(24, 2)
    cluster.sizes = {each[:2]: 100 * MIB if 1 in each.replicas else MIB for each in cluster.partitions}
    check_rebalance(cluster)
    held = [
        sum(each.size_bytes for each in cluster.partitions if n in each.replicas) for n in cluster.members
    ]
    assert max(held) == min(held)


@pytest.mark.parametrize("racks", [["", "", ""], "aaabc", "abbbc"])
def test_groups_are_spread_over_brokers_and_racks_in_whatever_order_they_start(racks):
    cluster = PlacedCluster(racks[:1])
    cluster.use_a_group()
    for rack in racks[1:]:
        cluster.add(rack)
        cluster.keep_up_internal_topics()
    leaders = Counter(each.replicas[0] for each in cluster.image.topic(OFFSETS_TOPIC).partitions)
    assert max(leaders.values()) <= 17
    assert not crowded(cluster)


@pytest.mark.parametrize("is_down", [False, True])
def test_no_rebalance_is_advised_for_a_dead_broker_whose_replicas_were_replaced(is_down):
    brokers = [BrokerInfo(broker_id=each, fenced=is_down and each == 4) for each in (1, 2, 3, 4)]
    partitions = [PartitionInfo(replicas=each) for each in [(1, 2, 3), (2, 3, 1), (3, 1, 2)] * 10]
    assert bool(imbalances(brokers, [TopicInfo(name="t", partitions=partitions)])) != is_down


def test_the_metrics_and_the_report_show_what_a_rebalance_then_repairs():
    cluster, counter = PlacedCluster("aab"), BalanceCounter()
    name = cluster.create(12, 3)

    def reported():
        topic = TopicInfo(
            name=name, partitions=[PartitionInfo(replicas=e.replicas) for e in cluster.partitions]
        )
        return [(each.kind, each.name) for each in imbalances(list(cluster.image.brokers.values()), [topic])]

    assert (counter.of(cluster.image), reported()) == ((0, False), [])
    cluster.add("c")
    assert (counter.of(cluster.image), reported()) == ((12, True), [("rack", name), ("balance", "replicas")])
    cluster.rebalance()
    assert (counter.of(cluster.image), reported()) == ((0, False), [])


@pytest.mark.parametrize("racks", ["abc", "abcd", "aaa", "aab", "aabb", "aaaaa"])
def test_replicas_stay_on_different_machines_when_the_machines_get_shards(racks):
    cluster = PlacedCluster(racks)
    cluster.create(24, 3)
    for shard in (1, 2, 3):
        for machine, rack in enumerate(racks, 1):
            cluster.add(rack, machine + 1000 * shard)
        cluster.create(50, 3)
        cluster.rebalance()

        assert all(len({number % 1000 for number in each.replicas}) == 3 for each in cluster.partitions)
        assert not crowded(cluster)
        assert set(cluster.image.replica_counts) == set(cluster.members)
        check_failover(cluster)
        assert cluster.survey() == (frozenset(), None, None)
        assert cluster.plan() == []
