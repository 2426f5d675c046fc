"""Whose echo a leader needs before it may conclude that it has not been replaced."""

import pytest

from tests.unit.broker.replication.led import Led, image


def needed(world):
    """The followers without whose echo a probe stays unconfirmed."""
    found = set()
    for silent in (2, 3):
        probe, probes = world.leadership.probe(), world.leadership.probes
        probes.echoed(5 - silent, probes.latest)
        if not probe.done():
            found.add(silent)
        probes.echoed(silent, probes.latest)
        assert probe.done()
    return found


def leading(isr, elr=(), **settings):
    world = Led(**settings)
    world.apply(image(isr=isr)._replace(elr=elr))
    world.followers = [world.follow(2), world.follow(3)]
    return world


@pytest.mark.parametrize(
    ("isr", "elr", "settings", "expected"),
    [
        ((1, 2, 3), (), {}, {2, 3}),
        ((1, 2), (), {}, {2}),
        ((1,), (), {"min_insync_replicas": 1}, set()),
        ((1,), (3,), {"min_insync_replicas": 1}, {3}),
        ((1,), (3,), {"min_insync_replicas": 2}, {2, 3}),
        ((1, 2), (), {"unclean_leader_election": "on"}, {2, 3}),
    ],
)
async def test_every_replica_that_could_be_elected_must_echo(isr, elr, settings, expected):
    assert needed(leading(isr, elr, **settings)) == expected


async def test_a_proposed_member_counts_because_it_may_have_been_accepted_and_elected():
    world = leading((1, 2))
    assert world.propose() is not None
    assert needed(world) == {2, 3}


async def test_the_echo_of_an_earlier_probe_confirms_no_later_one():
    leadership = leading((1, 2)).leadership
    earlier, later = leadership.probe(), leadership.probe()
    leadership.probes.echoed(2, leadership.probes.latest - 1)
    assert (earlier.done(), later.done()) == (True, False)


async def test_a_follower_that_is_away_cannot_be_probed():
    world = leading((1, 2, 3))
    world.leadership.remove_follower(world.followers[0])
    assert world.leadership.probe() is None
