"""Plans for growing random clusters, judged by the rules of `cluster health`."""

from collections import Counter
from functools import partial
from random import Random

import pytest

from streamctl.commands.grow.planner import plan_growth
from streamctl.commands.rebalance.layout import Partition
from streamctl.commands.rebalance.proposal import proposal_for
from streamctl.errors import CommandError
from streamkeep_common.balance import survey
from streamkeep_proto.v1.broker_pb2 import ONLINE, LogDir
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, DescribeClusterResponse, TopicInfo


@pytest.mark.parametrize("seed", range(60))
def test_every_partition_ends_on_three_machines_in_an_even_cluster_and_nothing_is_left_to_copy(seed):
    rng = Random(seed)
    count, shards = rng.randint(3, 5), rng.choice([1, 1, 2, 3])
    racks = rng.choice([1, 2, 3, count, count if shards > 1 else 0])
    brokers = [
        BrokerInfo(broker_id=number + 1000 * shard, rack=f"r{number % racks}" if racks else "")
        for number in range(1, count + 1)
        for shard in range(shards)
    ]
    machines = {each.broker_id: f"m{each.broker_id % 1000}" for each in brokers}
    first = [each for each in machines if machines[each] == "m1"]
    partitions = [
        Partition(f"t{topic}", number, tuple(rng.sample(first, rng.randint(1, shards))))
        for topic in range(rng.randint(1, 8))
        for number in range(rng.randint(1, 12))
    ]
    targets = {each.key: each.target for each in plan_growth(brokers, partitions, machines=machines)}
    assert len(targets) == len(partitions)
    assert all(len(each) == len(set(map(machines.get, each))) == 3 for each in targets.values())
    assert survey(brokers, Counter(targets.values())) == (frozenset(), None, None)
    grown = [each._replace(replicas=targets[each[:2]]) for each in partitions]
    assert not any(each.copies for each in plan_growth(brokers, grown, machines=machines))


def test_a_plan_is_refused_if_a_new_machine_lacks_room():
    cluster = DescribeClusterResponse(brokers=[{"broker_id": each} for each in (1, 2, 3)])
    topics = [TopicInfo(name="t", partitions=[{"replicas": [1]}])]
    dirs = {
        number: [LogDir(state=ONLINE, file_system=str(number), free_bytes=free_bytes)]
        for number, free_bytes in {1: 0, 2: 2000, 3: 1000}.items()
    }
    dirs[1][0].replicas.add(topic="t", size_bytes=1000)
    planner = partial(plan_growth, machines={1: "a", 2: "b", 3: "c"})
    with pytest.raises(CommandError, match=r"\(broker 3\) has no room"):
        proposal_for(cluster, topics, dirs, planner=planner).check(4)
