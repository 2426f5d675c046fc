"""A tiered topic stays tiered after a move, or the plan says that it does not."""

from dataclasses import replace

import pytest

from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.switchover import switchover
from streamkeep.mirror.planning import settings_in
from tests.simulated.mirror_operations.scenes import fail_over, said
from tests.simulator.backups.world import with_a_bucket

TIERED = {"tier": "on", "local_retention_ms": "3600000", "tier_upload_ms": "2000"}


async def mirror_of_a_tiered_topic(world, **settings):
    await world.east.admin.create_topic("t", partitions=1, settings=TIERED)
    await world.run_link(config := replace(world.config("t"), settings=settings))
    await world.sleep(3)
    return config


async def tier_settings(world):
    found = settings_in(await world.west.admin.describe_topic("t"))
    return {name: found[name] for name in TIERED}


@pytest.mark.parametrize("settings", [{}, {"tier": "on"}])
def test_a_mirror_is_tiered_like_its_source_except_for_what_the_link_file_sets(settings):
    async def story(world):
        await world.enable_tier(world.west)
        config = await mirror_of_a_tiered_topic(world, tier_upload_ms="5s", **settings)
        assert said(await world.operate(switchover, config)) == []
        assert await tier_settings(world) == TIERED | {"tier_upload_ms": "5000"}

    with_a_bucket(story)()


@pytest.mark.parametrize("is_turned_off", [False, True])
def test_every_verdict_says_that_a_mirror_is_not_tiered_until_it_is(is_turned_off):
    async def story(world):
        config = await mirror_of_a_tiered_topic(world, **{"tier": "off"} if is_turned_off else {})
        assert said(await world.west.admin.describe_mirror(config.name)) == ["tier-ends t"]
        for operation in (drill, switchover, fail_over):
            assert said(await world.operate(operation, config, dry_run=True)) == ["tier-ends t"]
        await world.enable_tier(world.west)
        await world.sleep(10)
        assert said(await world.operate(fail_over, config)) == ["tier-ends t"] * is_turned_off
        assert (await tier_settings(world))["tier"] == ("off" if is_turned_off else "on")

    with_a_bucket(story)()


@with_a_bucket
async def test_a_failover_right_after_the_first_copy_keeps_a_topic_tiered(world):
    await world.enable_tier(world.west)
    await world.east.admin.create_topic("t", partitions=1, settings=TIERED)
    await world.stop_link(await world.run_link(config := world.config("t")))
    assert said(await world.operate(fail_over, config)) == []
    assert await tier_settings(world) == TIERED
