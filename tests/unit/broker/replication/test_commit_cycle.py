"""The commit cycle, with its passes run by hand."""

from unittest.mock import patch

import pytest

from streamkeep_common.errors import NotLeaderError
from tests.unit.broker.replication.led import HandLogs, Led, Reader, image


class Cycled(Led):
    def __init__(self, isr=(1, 2, 3), **settings):
        self.passes = []
        super().__init__(call_soon=self.passes.append, **settings)
        self.apply(image(isr=isr))
        self.followers = [self.follow(each) for each in isr if each != 1]
        self.run_pass()

    def run_pass(self):
        assert len(self.passes) <= 1
        while self.passes:
            self.passes.pop()()

    def store_everywhere(self):
        self.flush()
        for each in self.followers:
            self.acknowledge(each, self.log.log_end_offset)


def test_all_events_of_a_partition_share_one_push_and_one_notification():
    world, reader = Cycled(), Reader()
    world.partition.add_reader(reader)
    pending = [world.append() for _ in range(3)]
    assert [each.appends for each in world.followers] == [0, 0]
    world.run_pass()
    assert [each.appends for each in world.followers] == [1, 1]

    world.store_everywhere()
    assert not any(each.is_done for each in pending)
    world.run_pass()
    assert all(each.is_acknowledged for each in pending) and reader.moves == 1


def test_a_batch_that_needs_no_flush_and_no_follower_is_answered_by_its_first_pass():
    world = Cycled(isr=(1,), durability="os", min_insync_replicas=1)
    pending = world.append()
    world.run_pass()
    assert pending.is_acknowledged


def test_a_leader_that_is_replaced_before_the_pass_commits_nothing():
    world = Cycled()
    pending = world.append()
    world.run_pass()
    world.store_everywhere()
    world.apply(image(leader=2, leader_epoch=2))
    world.run_pass()
    assert isinstance(pending.error, NotLeaderError) and world.high_watermark == 0


def test_a_leader_that_is_replaced_before_the_pass_still_flushes_what_it_appended():
    world = Cycled()
    with patch.object(HandLogs, "request_flush") as request_flush:
        world.append()
        world.apply(image(leader=2, leader_epoch=2))
        world.run_pass()
    request_flush.assert_called_once_with(world.log)


@pytest.mark.parametrize(
    ("isr", "has_read_replicas", "is_urgent"),
    [((1, 2, 3), False, False), ((1, 2, 3), True, True), ((1, 2), False, True)],
)
def test_followers_get_the_watermark_at_once_if_they_are_read_or_could_not_advance_it(
    isr, has_read_replicas, is_urgent
):
    world = Cycled(isr=isr, min_insync_replicas=2)
    world.leadership.has_read_replicas = has_read_replicas
    world.append()
    world.run_pass()
    world.store_everywhere()
    world.run_pass()
    assert {(each.moves, each.watermarks) for each in world.followers} == {(1, 0) if is_urgent else (0, 1)}
