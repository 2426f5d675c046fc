"""When the moves of a rebalance start and end."""

import pytest

from streamctl.commands.rebalance.layout import Partition
from streamctl.commands.rebalance.planner import Move
from streamctl.commands.rebalance.schedule import MoveTakenOverError, Schedule
from streamkeep_proto.v1.coordinator_pb2 import PartitionInfo

LIVE = {1, 2, 3, 4}


def moves_to(*targets):
    return [Move(Partition("t", number, (1, 2), 1000), to) for number, to in enumerate(targets)]


def idle(count):
    return {("t", each): at(1, 2, epoch=1) for each in range(count)}


def at(*replicas, epoch=3):
    return PartitionInfo(leader=replicas[0], replicas=replicas, isr=replicas, partition_epoch=epoch)


def copying():
    return PartitionInfo(
        leader=1,
        replicas=[1, 3, 2],
        isr=[1, 2],
        adding_replicas=[3],
        removing_replicas=[2],
        partition_epoch=2,
    )


def started(schedule, partitions, now_s=0, live=LIVE):
    schedule.finish(partitions)
    return [each.partition.number for each in schedule.choose(partitions, live, now_s)]


def test_a_few_copies_run_at_a_time_beside_those_already_begun_and_reordering_does_not_wait():
    partitions = idle(4) | {("u", 0): copying()}
    moves = moves_to((1, 3), (1, 3), (1, 3), (2, 1))
    schedule = Schedule(moves, {("u", 0): (1, 3)}, at_once=2, rate_bytes=0)
    assert started(schedule, partitions) == [0, 3]
    assert started(schedule, partitions | {("t", 0): copying()}) == []
    assert started(schedule, partitions | {("t", 0): at(1, 3), ("u", 0): at(1, 3)}) == [1, 2]


def test_moves_start_no_faster_than_the_rate_and_their_limits_add_up_to_it():
    moves = moves_to((1, 3), (3, 4), (1, 3))
    schedule = Schedule(moves, {}, at_once=2, rate_bytes=100)
    assert [schedule.rate_of(each) for each in moves] == [50, 25, 50]
    assert started(schedule, idle(3)) == [0]
    assert started(schedule, idle(3) | {("t", 0): at(1, 3)}, 9.9) == []
    assert schedule.is_paced
    assert started(schedule, idle(3), 10) == [1]
    assert [started(schedule, idle(3), now_s) for now_s in (29.9, 30)] == [[], [2]]


def test_a_move_waits_for_a_broker_that_is_down_and_lets_others_pass():
    schedule = Schedule(moves_to((1, 3), (1, 4)), {}, at_once=1, rate_bytes=0)
    assert started(schedule, idle(2), live={1, 2, 4}) == [1]
    assert started(schedule, idle(2) | {("t", 1): at(1, 4)}, live={1, 2, 4}) == []
    assert schedule.why_stalled(idle(2)) == "t:0 is waiting for broker 3"
    assert schedule.awaited_brokers(idle(2)) == {3}
    assert started(schedule, idle(2)) == [0]


def test_a_deleted_partition_needs_no_move():
    schedule = Schedule(moves_to((1, 3), (1, 3)), {}, at_once=1, rate_bytes=0)
    assert started(schedule, idle(2)) == [0]
    assert (started(schedule, {}), schedule.left) == ([], 0)


def test_a_move_whose_response_was_lost_is_followed_to_its_end():
    (move,) = moves = moves_to((1, 3))
    schedule = Schedule(moves, {}, at_once=1, rate_bytes=0)
    started(schedule, idle(1))
    schedule.put_back(move, "no response")
    started(schedule, {("t", 0): copying()})
    assert schedule.left == 1
    assert (schedule.finish({("t", 0): at(1, 3)}), schedule.left) == ([("t", 0)], 0)


@pytest.mark.parametrize("changed", [{("t", 0): at(1, 2)}, {("t", 1): at(2, 4)}, {("u", 0): at(1, 2)}])
def test_the_plan_stops_when_someone_else_cancels_or_moves_one_of_its_partitions(changed):
    partitions = idle(2) | {("u", 0): copying()}
    schedule = Schedule(moves_to((1, 3), (1, 3)), {("u", 0): (1, 3)}, at_once=2, rate_bytes=0)
    assert started(schedule, partitions) == [0]
    with pytest.raises(MoveTakenOverError):
        started(schedule, partitions | changed)


def test_moves_that_were_already_running_get_their_share_of_the_rate():
    schedule = Schedule(moves_to((1, 3)), {("u", 0): (1, 3)}, at_once=4, rate_bytes=100)
    assert schedule.inherited_rates({("u", 0): copying()}) == {("u", 0): 50}


def test_a_dead_replica_is_replaced_while_another_is_down_but_a_live_one_is_not():
    partition = PartitionInfo(leader=1, replicas=[1, 2, 5], isr=[1])
    moves = [Move(Partition("t", at, (1, 2, 5)), to) for at, to in enumerate([(1, 3, 5), (3, 2, 5)])]
    schedule = Schedule(moves, {}, at_once=4, rate_bytes=0)
    assert started(schedule, {("t", 0): partition, ("t", 1): partition}, live={1, 3}) == [0]
