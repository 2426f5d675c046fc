"""A mirror can be tiered from its first record on, and its bucket never brings back what was cut."""

from unittest.mock import patch

from streamkeep.backup.tiers import describe_tier
from streamkeep.mirror.points import PendingPoints
from tests.sim.backups import tiered_mirrors
from tests.sim.backups.world import with_a_bucket
from tests.support.waiting import eventually


def test_tiering_changes_nothing_that_a_failover_or_a_failback_keeps():
    tiered_mirrors.run_seed(0)


@with_a_bucket
async def test_a_mirror_uploads_before_it_has_reached_its_first_restore_point(world):
    await world.enable_tier(world.west)
    await world.east.admin.create_topic("t", partitions=1)
    await world.east.write("t", [b"a", b"b"])
    world.link_settings = tiered_mirrors.TIERED

    async def has_uploaded():
        assert (await describe_tier(world.west.client, ["t"])).topics[0].pointers[0].end_offset == 2

    with patch.object(PendingPoints, "pop_complete", return_value=None):
        world.start_link(world.config("t"))
        await eventually(has_uploaded, 20)
