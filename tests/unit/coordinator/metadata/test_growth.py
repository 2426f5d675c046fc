"""A topic without a stated replication factor grows, and brokers on one kernel are one machine."""

from collections import Counter
from dataclasses import replace

import pytest

from streamkeep_common.image import apply
from streamkeep_common.limits import GIB
from streamkeep_coordinator.metadata.create import TopicDefaults, add_partitions, create_topics
from streamkeep_coordinator.metadata.placement.growth import can_grow, grow_topics
from streamkeep_coordinator.metadata.placement.plans import reassign_partitions
from streamkeep_proto.v1 import coordinator_pb2 as api
from streamkeep_proto.v1.broker_pb2 import ONLINE, LogDir, LogDirReplica
from tests.support.placed_cluster import PlacedCluster


def factors(cluster):
    return {len(each.replicas) for each in cluster.partitions}


def with_brokers(cluster, count):
    for _ in range(count):
        cluster.add("")
        cluster.keep_up_growing_topics()
    return cluster


def decide(cluster, decision):
    cluster.image = apply(cluster.image, decision.records, cluster.image.index + 1)[0]


def test_a_topic_without_a_factor_grows_to_the_default_and_spreads_its_leaders():
    cluster = PlacedCluster([""])
    cluster.create(12, 0)
    assert [factors(with_brokers(cluster, 1)) for _ in range(3)] == [{2}, {3}, {3}]
    assert Counter(each.replicas[0] for each in cluster.partitions) == {1: 4, 2: 4, 3: 4}


def test_many_small_topics_grow_together_and_onto_all_new_brokers():
    cluster = PlacedCluster([""])
    for _ in range(20):
        cluster.create(1, 0)
    for _ in range(4):
        cluster.add("")
    assert len(grow_topics(cluster.image).answer.outcomes) == 20
    cluster.keep_up_growing_topics()
    assert dict(cluster.image.replica_counts) == {1: 20, 2: 10, 3: 10, 4: 10, 5: 10}


@pytest.mark.parametrize(("free_gib", "grown"), [((1, 1), 0), ((1, 100), 4), ((25, 100), 6), ((100, 100), 8)])
def test_a_broker_gets_no_more_copies_than_it_has_room_for(free_gib, grown):
    cluster = PlacedCluster([""])
    name = cluster.create(4, 0)
    topic = cluster.image.topic(name)
    for _ in range(2):
        cluster.add("")
    replicas = [
        LogDirReplica(topic=name, topic_id=topic.topic_id, partition=it.partition, size_bytes=10 * GIB)
        for it in topic.partitions
    ]
    dirs = {1: [LogDir(state=ONLINE, total_bytes=200 * GIB, replicas=replicas)]}
    for number, free in enumerate(free_gib, start=2):
        dirs[number] = [LogDir(state=ONLINE, total_bytes=200 * GIB, free_bytes=free * GIB)]
    decide(cluster, grow_topics(cluster.image, dirs))
    assert sum(len(each.adding_replicas) for each in cluster.image.topic(name).partitions) == grown


def test_a_stated_factor_stays():
    cluster = PlacedCluster([""])
    cluster.create(2, 1)
    assert factors(with_brokers(cluster, 2)) == {1}


def test_a_topic_from_before_the_feature_level_counts_as_stated():
    cluster = PlacedCluster([""])
    level, cluster.image = cluster.image.feature_level, replace(cluster.image, feature_level=29)
    cluster.create(2, 0)
    cluster.image = replace(cluster.image, feature_level=level)
    assert factors(with_brokers(cluster, 2)) == {1}


@pytest.mark.parametrize("default", [1, 2, 4])
def test_the_goal_is_the_coordinators_default(default):
    cluster = PlacedCluster([""])
    request = api.CreateTopicsRequest(topics=[api.NewTopic(name="t")])
    defaults = TopicDefaults(replication_factor=default)
    decide(cluster, create_topics(cluster.image, request, chosen_ids=[b"t" * 16], defaults=defaults))
    assert factors(with_brokers(cluster, 4)) == {default}


@pytest.mark.parametrize(("stated", "grown"), [(1, 1), (2, 2), (3, 3)])
def test_a_factor_that_is_stated_later_limits_the_growth_even_if_it_moves_nothing(stated, grown):
    cluster = PlacedCluster([""])
    plan = api.ReplicationFactorPlan(topic=cluster.create(2, 0), replication_factor=stated)
    decide(
        cluster, reassign_partitions(cluster.image, api.ReassignPartitionsRequest(replication_factor=plan))
    )
    assert factors(with_brokers(cluster, 3)) == {grown}


def test_a_cancelled_growth_does_not_start_again():
    cluster = PlacedCluster([""])
    cluster.create(2, 0)
    cluster.add("")
    decide(cluster, grow_topics(cluster.image))
    assert not can_grow(cluster.image), "the replicas are on their way"
    decide(
        cluster, reassign_partitions(cluster.image, api.ReassignPartitionsRequest(cancel=api.CancelPlan()))
    )
    assert factors(with_brokers(cluster, 2)) == {1}


@pytest.mark.parametrize(("replicas", "grown"), [([2, 1], {3}), ([2], {1})])
def test_only_a_reassignment_that_changes_the_number_of_replicas_limits_the_growth(replicas, grown):
    cluster = PlacedCluster(["", ""])
    target = api.PartitionTarget(topic=cluster.create(1, 0), partition=0, replicas=replicas)
    request = api.ReassignPartitionsRequest(explicit=api.ExplicitPlan(partitions=[target]))
    decide(cluster, reassign_partitions(cluster.image, request))
    assert factors(with_brokers(cluster, 1)) == grown


def test_added_partitions_grow_too_and_a_broker_that_is_down_gets_nothing():
    cluster = PlacedCluster([""])
    count = api.PartitionCount(name=cluster.create(1, 0), partitions=3)
    decide(cluster, add_partitions(cluster.image, api.AddPartitionsRequest(topics=[count])))
    cluster.add("")
    cluster.fence(2)
    assert not can_grow(cluster.image)
    cluster.fence(2, fenced=False)
    assert factors(with_brokers(cluster, 1)) == {3}


def on_nodes(nodes, rack=""):
    cluster = PlacedCluster()
    for node in nodes:
        cluster.add(rack, boot_id=node)
    return cluster


def spread(cluster, nodes):
    return {len({nodes[each - 1] for each in it.replicas}) for it in cluster.partitions}


@pytest.mark.parametrize("rack", ["", "one-zone"])
@pytest.mark.parametrize("nodes", ["aaabc", "abcabc", "aaaab", "aabbccd"])
def test_replicas_take_as_many_kernels_as_there_are_and_a_rebalance_keeps_that(nodes, rack):
    cluster = on_nodes(nodes, rack)
    cluster.create(24, 3)
    assert spread(cluster, nodes) == {min(3, len(set(nodes)))}
    cluster.rebalance()
    assert spread(cluster, nodes) == {min(3, len(set(nodes)))}


def test_brokers_that_all_share_one_kernel_are_placed_like_separate_machines():
    laptop, machines = on_nodes("aaaaa"), on_nodes("abcde")
    for each in (laptop, machines):
        each.create(24, 3)
    assert laptop.partitions == machines.partitions


def test_a_growing_topic_takes_other_kernels():
    cluster = on_nodes("a")
    cluster.create(12, 0)
    for node in "aabc":
        cluster.add("", boot_id=node)
    cluster.keep_up_growing_topics()
    assert spread(cluster, "aaabc") == {3}


def test_a_rebalance_separates_the_replicas_of_a_kernel_which_are_no_rack_violation():
    cluster = on_nodes("aaa")
    cluster.create(12, 3)
    for node in "bc":
        cluster.add("", boot_id=node)
    assert not cluster.survey().rack_violations
    cluster.rebalance()
    assert spread(cluster, "aaabc") == {3}
