"""The stories in which `make mutants` catches broken groups break no promise of the real ones."""

import pytest

from tests.simulator.classic.story import ClassicWorld
from tests.simulator.groups import scenes
from tests.simulator.groups.world import GroupsWorld


@pytest.mark.parametrize(
    ("scene", "world_type"),
    [
        (scenes.rebalance_around_a_deaf_member, GroupsWorld),
        (scenes.lose_a_host_without_followers, GroupsWorld),
        (scenes.strand_a_client, GroupsWorld),
        (scenes.wake_expired_members, ClassicWorld),
    ],
)
def test_a_group_keeps_its_promises_through_a_rare_coincidence(scene, world_type):
    counts = scenes.run_scene(0, scene, world_type).counts
    assert counts["committed"] or counts["commit NONE"]
