"""What a drain moves, and when a drain or a rebalance is refused for lack of room."""

import pytest

from streamctl.commands.rebalance.proposal import proposal_for
from streamctl.errors import CommandError
from streamkeep_common.limits import MIB
from streamkeep_proto.v1.broker_pb2 import ONLINE, READ_ONLY, LogDir
from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterResponse, TopicInfo


def disk(name, free_mib=1000, *, state=ONLINE, **fields):
    fields = {"file_system": name, "directory_id": name.encode()} | fields
    return LogDir(path=f"/{name}", state=state, free_bytes=free_mib * MIB, **fields)


def topic(*partitions, name="t", **fields):
    listed = [{"partition": number, "replicas": each} for number, each in enumerate(partitions)]
    return TopicInfo(name=name, topic_id=name.encode(), partitions=listed, **fields)


def propose(disks, *topics, racks=None, draining=1):
    """Plan for partitions of 10 MiB. A broker whose disks are None is down."""
    brokers = [
        {"broker_id": number, "rack": (racks or {}).get(number, ""), "fenced": each is None}
        for number, each in disks.items()
    ]
    for info in topics:
        for partition, number in ((it, each) for it in info.partitions for each in it.replicas):
            if disks[number]:
                names = {"topic": info.name, "topic_id": info.topic_id, "partition": partition.partition}
                disks[number][0].replicas.add(**names, size_bytes=10 * MIB)
    dirs = {number: each for number, each in disks.items() if each is not None}
    return proposal_for(DescribeClusterResponse(brokers=brokers), topics, dirs, draining=draining)


def targets(proposal):
    proposal.check(1)
    return [each.target for each in proposal.moves]


def roomy(*numbers):
    return {each: [disk(str(each))] for each in numbers}


def test_a_drain_moves_only_the_brokers_own_replicas_and_spreads_them():
    proposal = propose(roomy(1, 2, 3, 4), topic([1], [1], [1], [1], [2], [2], [2], [2]))
    assert sorted(targets(proposal)) == [(3,), (3,), (4,), (4,)]


def test_a_drain_passes_over_brokers_that_are_down_or_lack_room():
    disks = roomy(1, 5) | {2: None, 3: [disk("3", 5)], 4: [disk("4", state=READ_ONLY)]}
    assert targets(propose(disks, topic([1], [1], [5], [5], [5]))) == [(5,), (5,)]


@pytest.mark.parametrize(("drained", "target"), [([disk("1")], {2, 3}), (None, {2, 4})])
def test_a_drain_waits_for_a_rack_that_is_down_unless_a_copy_is_missing(drained, target):
    disks, racks = roomy(2, 4) | {1: drained, 3: None}, {1: "a", 2: "b", 3: "a", 4: "b"}
    proposal = propose(disks, topic([1, 2]), racks=racks)
    assert [set(each) for each in targets(proposal)] == [target]
    assert any("t:0 will have 2 in rack b" in each for each in proposal.warnings()) == (drained is None)


def test_only_a_spare_replica_is_dropped_when_no_broker_can_take_it():
    racks = {1: "machine", 1001: "machine"}
    internal = topic([1, 2, 1001], name="__consumer_offsets", internal=True)
    assert targets(propose(roomy(1, 2, 1001), internal, racks=racks, draining=2)) == [(1, 1001)]
    proposal = propose(roomy(1, 2, 1001), topic([1, 2, 1001]), racks=racks, draining=1001)
    assert targets(proposal) == [(1, 2)] and "will have fewer replicas: t." in "".join(proposal.warnings())
    with pytest.raises(CommandError, match="lower the replication factor"):
        propose(roomy(1, 2, 1001), topic([1, 2, 1001]), racks=racks, draining=2).check(1)


@pytest.mark.parametrize("draining", [0, 1])
@pytest.mark.parametrize("name", ["shared", ""])
def test_shards_share_the_room_of_their_file_system(draining, name):
    disks = roomy(1) | {each: [disk(str(each), 60, file_system=name)] for each in (2, 1002)}
    with pytest.raises(CommandError, match=r"brokers 2, 1002\) has no room"):
        propose(disks, topic(*[[1]] * 9), racks={2: "a", 1002: "a"}, draining=draining).check(4)


@pytest.mark.parametrize(("own_mib", "of_topic_mib"), [(95, -1), (0, 95)])
def test_the_space_below_min_free_bytes_is_no_room(own_mib, of_topic_mib):
    disks = roomy(1) | {2: [disk("2", 100, min_free_bytes=own_mib * MIB)]}
    settings = [{"name": "min_free_bytes", "value": str(of_topic_mib * MIB)}]
    with pytest.raises(CommandError, match="has no room"):
        propose(disks, topic([1], settings=settings)).check(1)


def test_a_move_in_progress_needs_room_too():
    moving = topic([3, 2], name="moving")
    moving.partitions[0].adding_replicas.append(2)
    disks = roomy(1, 3) | {2: [disk("2", 20)]}
    disks[3][0].replicas.add(topic="moving", topic_id=b"moving", size_bytes=20 * MIB)
    proposal = propose(disks, topic([1, 3]), moving)
    assert proposal.begun == {}
    with pytest.raises(CommandError, match="has no room"):
        proposal.check(1)


def test_a_move_within_a_file_system_needs_room_until_the_old_replica_is_gone():
    disks = {each: [disk("shared", 25)] for each in (1, 1001)}
    proposal = propose(disks, topic(*[[1]] * 5))
    proposal.check(2)
    with pytest.raises(CommandError, match="fewer partitions at once"):
        proposal.check(3)


def test_a_broker_with_several_disks_gets_each_replica_on_one_with_room():
    proposal = propose(roomy(1) | {2: [disk("small", 15), disk("large", 40)]}, topic(*[[1]] * 4))
    proposal.check(4)
    assert sorted(each.directories[2] for each in proposal.moves) == [b"large"] * 3 + [b"small"]


@pytest.mark.parametrize(
    ("disks", "replicas", "racks", "is_premature"),
    [
        (roomy(1, 2), [1], "", True),
        (roomy(1, 2, 3), [1, 2], "", True),
        (roomy(1, 2, 3, 4), [1, 2, 3], "aabc", True),
        (roomy(1, 2, 3, 4), [1, 3, 4], "aabc", False),
        (roomy(1, 2, 3, 4), [1, 2, 3], "", False),
        (roomy(1, 2) | {3: None}, [1, 2], "", False),
        (roomy(1, 2) | {3: [disk("3", state=READ_ONLY)]}, [1, 2], "", False),
        (roomy(1, 2, 3) | {4: None}, [1, 2, 3], "aabc", False),
    ],
)
def test_a_rebalance_waits_only_for_moves_that_the_coordinator_will_make(
    disks, replicas, racks, is_premature
):
    internal = topic(replicas, name="__consumer_offsets", internal=True)
    proposal = propose(disks, internal, topic([1]), racks=dict(enumerate(racks, 1)), draining=0)
    assert proposal.is_premature == is_premature
