"""Which in-sync set a leader proposes, and what counts until that is decided."""

from __future__ import annotations

import random
from unittest.mock import patch

from streamkeep_broker.replication.leading.followers import Followers
from streamkeep_broker.replication.leading.isr_changes import HOLD_S
from tests.unit.broker.replication.led import LAG_MS, Follower, Led, Pending, image, led


def test_replicas_that_a_reassignment_adds_are_not_asked_for_yet() -> None:
    world = Led()
    world.apply(image(isr=(1,), replicas=(1, 2, 3), adding=(2, 3)))
    pending = world.append()
    world.flush()
    assert pending.is_acknowledged


def test_an_addition_counts_before_the_proposal_is_sent() -> None:
    world = led(isr=(1, 2))
    two = world.follow(2)
    three = world.follow(3)
    assert world.due == 1
    members = world.propose()
    assert members is not None
    assert [(each.broker_id, each.broker_epoch) for each in members] == [(1, 1), (2, 1), (3, 1)]
    pending = world.append()
    world.flush()
    world.acknowledge(two, 1)
    assert not pending.is_done
    world.acknowledge(three, 1)
    assert pending.is_acknowledged


def while_an_addition_is_proposed() -> tuple[Led, Pending]:
    """Broker 3 is about to join; a batch waits that broker 2 has."""
    world = led(isr=(1, 2))
    two = world.follow(2)
    world.follow(3)
    world.propose()
    pending = world.append()
    world.flush()
    world.acknowledge(two, 1)
    return world, pending


def test_an_addition_that_was_refused_counts_no_more() -> None:
    world, pending = while_an_addition_is_proposed()
    world.leadership.isr_refused()
    assert pending.is_acknowledged


def test_an_addition_of_unknown_outcome_counts_until_the_image_moves() -> None:
    world, pending = while_an_addition_is_proposed()
    world.leadership.isr_unknown()
    assert not pending.is_done
    world.apply(image(isr=(1, 2)), fenced=(3,))
    assert world.wanted() == [1, 2], (
        "it is what is committed, and proposed so that the first attempt is settled"
    )
    world.propose()
    world.leadership.isr_refused()
    assert not pending.is_done
    world.apply(image(isr=(1, 2), partition_epoch=2))
    assert pending.is_acknowledged


def test_a_removal_counts_until_it_is_committed() -> None:
    world = led()
    two = world.follow(2)
    world.follow(3)
    pending = world.append()
    world.flush()
    world.acknowledge(two, 1)
    world.clock.now_s += 3.1
    world.acknowledge(two, 1)
    assert [each.broker_id for each in world.propose() or []] == [1, 2]
    assert not pending.is_done
    world.apply(image(isr=(1, 2), partition_epoch=2))
    assert pending.is_acknowledged


def test_a_member_that_is_never_heard_of_leaves_after_the_lag() -> None:
    world = led()
    two = world.follow(2)
    world.append()
    world.clock.now_s += 2.9
    world.acknowledge(two, 1)
    assert world.wanted() is None
    world.clock.now_s += 0.2
    assert world.wanted() == [1, 2]


def test_an_idle_follower_does_not_lag_and_has_its_whole_time_when_work_comes() -> None:
    world = led(isr=(1, 2))
    world.follow(2)
    for _ in range(100):
        world.clock.now_s += 0.5
        assert world.wanted() is None
    world.append()
    world.clock.now_s += 2.9
    assert world.wanted() is None
    world.clock.now_s += 0.2
    assert world.wanted() == [1]


def test_a_replica_that_is_fenced_is_not_proposed_and_is_as_soon_as_it_is_not() -> None:
    world = Led()
    world.apply(image(isr=(1, 2)), fenced=(3,))
    world.follow(2)
    world.follow(3)
    assert world.wanted() is None
    assert world.due == 0
    world.apply(image(isr=(1, 2)))
    assert world.due == 1
    assert world.wanted() == [1, 2, 3]


def test_a_replica_on_a_full_disk_joins_only_if_min_isr_needs_it() -> None:
    """An idle partition: the replica has all that is acknowledged."""
    world = Led()
    world.apply(image(isr=(1,)), full=(3,))
    world.follow(3)
    assert (world.wanted(), world.due) == ([1, 3], 1)
    world.follow(2)
    assert world.wanted() == [1, 2]
    world.apply(image(isr=(1, 2)), full=(3,))
    assert world.wanted() is None
    world.apply(image(isr=(1,)))
    assert world.wanted() == [1, 2, 3]


def test_a_move_whose_target_was_elected_is_proposed_to_be_complete() -> None:
    """The source of the only copy is gone for good: nobody else will come into sync, and end the move."""
    world = Led()
    world.apply(image(replicas=(1, 2), isr=(1,), adding=(1,), removing=(2,)))
    assert world.wanted() == [1]
    world.apply(image(replicas=(1, 3, 2), isr=(1,), adding=(1, 3), removing=(2,), partition_epoch=2))
    assert world.wanted() is None


def test_a_replica_whose_stream_is_gone_is_not_proposed() -> None:
    world = led(isr=(1, 2))
    world.follow(2)
    three = world.follow(3)
    world.leadership.remove_follower(three)
    assert world.wanted() is None


def test_who_has_not_the_start_of_the_epoch_does_not_join() -> None:
    world = led(isr=(1, 2))
    world.follow(2)
    world.append(10)
    world.flush()
    world.apply(image(isr=(1, 2), leader_epoch=2, partition_epoch=2))
    world.follow(2, at=5)
    world.follow(3, at=9)
    assert world.high_watermark == 5
    assert world.wanted() is None
    world.follow(3, at=10)
    assert world.wanted() == [1, 2, 3]


def test_who_has_just_joined_gets_as_much_time_as_any_member() -> None:
    world = led(isr=(1,), min_insync_replicas=1)
    world.append(10)
    world.follow(2, at=0)
    world.clock.now_s += 60
    world.follow(2, at=0)
    assert world.wanted() == [1, 2], "nothing is flushed, so it has all that is acknowledged"
    world.apply(image(isr=(1, 2), partition_epoch=2))
    assert world.wanted() is None
    world.clock.now_s += 3.1
    assert world.wanted() == [1]


def while_one_that_trails_is_waited_for() -> tuple[Led, Follower, Follower, Pending]:
    """Brokers 1 and 2 are in sync, 3 follows closely; the last batch waits for 3, and 2 has it."""
    world = led(isr=(1, 2))
    two, three = world.follow(2), world.follow(3)
    world.append()
    world.flush()
    world.acknowledge(two, 1)
    world.clock.now_s += 0.1
    assert world.wanted() is None
    pending = world.append()
    world.flush()
    world.acknowledge(two, 2)
    assert not pending.is_done
    return world, two, three, pending


def test_who_was_waited_for_too_long_is_not_proposed_without_what_was_acknowledged_then() -> None:
    world, _, three, pending = while_one_that_trails_is_waited_for()
    world.acknowledge(three, 1)
    world.clock.now_s += HOLD_S
    assert world.propose() is None
    assert pending.is_acknowledged


def test_nobody_is_waited_for_any_longer_though_nobody_looks() -> None:
    world, two, _, pending = while_one_that_trails_is_waited_for()
    world.clock.now_s += HOLD_S
    world.acknowledge(two, 2)
    assert pending.is_acknowledged


def resting() -> tuple[Led, list[Follower], list[None]]:
    world, woken = led(), []
    followers = [world.follow(2), world.follow(3)]
    assert world.wanted() is None
    assert world.leadership.rest(lambda: woken.append(None))
    return world, followers, woken


def test_the_lag_of_an_idle_partitions_followers_begins_with_the_next_write() -> None:
    world, (two, _), woken = resting()
    world.clock.now_s += 3600
    world.append()
    world.flush()
    world.acknowledge(two, 1)
    assert len(woken) == 1
    assert world.wanted() is None
    assert not world.leadership.rest(lambda: None)
    world.clock.now_s += LAG_MS / 1000 + 1
    assert world.wanted() == [1, 2]


def test_new_metadata_and_a_new_subscription_wake_an_idle_partition() -> None:
    world, _, woken = resting()
    world.apply(image(partition_epoch=2))
    assert len(woken) == 1
    world, _, woken = resting()
    world.follow(3)
    assert len(woken) == 1


def test_a_partition_rests_while_a_replica_is_down_but_not_while_one_is_joining_or_missing() -> None:
    world = led(isr=(1, 2))
    assert not world.leadership.rest(lambda: None)
    world.follow(2)
    assert world.leadership.rest(lambda: None)
    world.follow(3)
    assert not world.leadership.rest(lambda: None)


def wishes_in_a_random_history(seed: int) -> list[object]:
    rng, world, followers, wishes = random.Random(seed), led(), {}, []
    for epoch in range(2, 80):
        number, step = rng.choice([2, 3]), rng.randrange(8)
        if step == 0:
            isr = rng.choice([(1,), (1, 2), (1, 3), (1, 2, 3)])
            world.apply(image(isr=isr, partition_epoch=epoch), fenced=rng.choice([(), (), (number,)]))
        elif step == 1:
            followers[number] = world.follow(number, at=rng.choice([0, None]))
        elif step == 2:
            world.append()
            world.flush()
        elif step == 3 and number in followers:
            world.leadership.remove_follower(followers.pop(number))
        elif step == 4:
            world.clock.now_s += rng.choice([0.1, LAG_MS / 2000, LAG_MS / 1000])
        elif number in followers:
            world.acknowledge(followers[number], world.log.log_end_offset)
        wishes.append((world.wanted(), world.high_watermark, world.due))
    return wishes


def test_the_shortcuts_for_a_steady_isr_give_the_answers_of_the_full_rules() -> None:
    for seed in range(30):
        with patch.object(Followers, "has_subscriber_outside", return_value=True):
            in_full = wishes_in_a_random_history(seed)
        assert wishes_in_a_random_history(seed) == in_full
