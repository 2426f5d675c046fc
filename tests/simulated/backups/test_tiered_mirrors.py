"""A mirror can be tiered from its first record on, and its bucket never brings back what was cut."""

from unittest.mock import patch

import pytest

from streamkeep.backup.tiers import describe_tier, lease
from streamkeep.mirror.operations.switchover import switchover
from streamkeep.mirror.planning import is_tiered
from streamkeep.mirror.progress.points import PendingPoints
from streamkeep_proto.v1.coordinator_pb2 import LeaseBackupRequest
from tests.simulated.mirror_operations.scenes import fail_over, mirrored
from tests.simulator.backups import tiered_mirrors
from tests.simulator.backups.world import with_a_bucket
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


@pytest.mark.parametrize("operation", [fail_over, switchover])
@pytest.mark.parametrize("lease_ms", [4_500, 600_000])
def test_a_promotion_applies_the_deletions_that_a_backup_has_delayed_or_warns_of_them(operation, lease_ms):
    async def story(world):
        await world.enable_tier(world.west)
        world.link_settings = tiered_mirrors.TIERED
        config, _ = await mirrored(world)
        await world.east.write("t", [b"kept"])
        await world.caught_up(config)
        await lease(world.west.client, LeaseBackupRequest(lease_id=bytes(range(16)), duration_ms=lease_ms))
        await world.east.admin.delete_records({("t", 0): 2})
        await world.sleep(3)
        report = await world.operate(operation, config)
        is_warned = any("t-0 still has records below offset 2" in each for each in report.warnings)
        assert is_warned == (lease_ms == 600_000)
        assert is_warned or await world.west.values("t") == [[b"kept"], [b"old"]]

    with_a_bucket(story)()


@with_a_bucket
async def test_a_topic_that_is_kept_out_of_the_bucket_stays_out_of_the_destinations(world):
    await world.enable_tier(world.west)
    await world.east.admin.create_topic("private", partitions=1, settings={"tier": "off"})
    await world.east.admin.create_topic("plain", partitions=1)
    await world.run_link(world.config("private", "plain"))
    found = [is_tiered(await world.west.admin.describe_topic(each)) for each in ("private", "plain")]
    assert found == [False, True]
