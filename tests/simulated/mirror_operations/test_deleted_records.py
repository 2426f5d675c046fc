"""Records that the source had deleted stay deleted, however its mirror is made writable."""

import asyncio
from unittest.mock import patch

import pytest

from streamkeep.mirror.copying import copier
from streamkeep.mirror.logs.diverged import LogReader
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.mirror_operations.scenes import fail_over, mirrored, move_from_kafka
from tests.simulator.regions import in_two_regions

PROMOTIONS = [fail_over, switchover, move_from_kafka]


async def mirrored_with_a_deletion(regions):
    config, _ = await mirrored(regions)
    await regions.east.write("t", [b"kept"])
    await regions.caught_up(config)
    (await regions.east.admin.delete_records({("t", 0): 2})).values_or_raise()
    return config


@pytest.mark.parametrize("operation", PROMOTIONS)
def test_a_promotion_applies_the_deletions_that_the_link_has_not_passed_on(operation):
    async def story(regions):
        with patch.object(copier._Attempt, "_report"):
            config = await mirrored_with_a_deletion(regions)
            await regions.sleep(3)
            assert await regions.west.values("t") == [[b"old", b"kept"], [b"old"]]
            await regions.operate(operation, config)
        assert await regions.west.values("t") == [[b"kept"], [b"old"]]

    in_two_regions(story)()


@pytest.mark.parametrize("operation", [switchover, move_from_kafka])
def test_a_switchover_applies_a_deletion_that_no_stored_point_had_when_it_began(operation):
    async def story(regions):
        with patch.object(copier._Attempt, "_report"):
            await regions.operate(operation, await mirrored_with_a_deletion(regions))
        assert await regions.west.values("t") == [[b"kept"], [b"old"]]

    in_two_regions(story)()


@pytest.mark.parametrize("operation", PROMOTIONS)
def test_deleted_records_stay_deleted_if_the_power_fails_just_after_a_promotion(operation):
    async def story(regions):
        config = await mirrored_with_a_deletion(regions)
        await regions.sleep(3)
        await regions.operate(operation, config)
        cluster = regions.west.cluster
        for broker in cluster.brokers.values():
            broker.cut_power()
        for broker_id in cluster.brokers:
            await cluster.start_broker(broker_id)
        assert await regions.west.values("t") == [[b"kept"], [b"old"]]

    in_two_regions(story)()


@pytest.mark.parametrize("took_s", [0, 100])
@pytest.mark.parametrize("operation", [failback, switchover])
def test_a_demotion_succeeds_if_retention_deletes_a_record_that_it_was_about_to_read(operation, took_s):
    async def story(regions):
        east, west, read = regions.east, regions.west, LogReader.frames
        config, link = await mirrored(regions)
        if operation is failback:
            await regions.stop_link(link)
            await regions.operate(fail_over, config)

        async def delete_and_read(logs, partition, start_offset, end_offset):
            if start_offset < end_offset and await west.state("t") == "writable":
                await asyncio.sleep(took_s)
                (await west.admin.delete_records({partition: end_offset})).values_or_raise()
            async for each in read(logs, partition, start_offset, end_offset):
                yield each

        with patch.object(LogReader, "frames", delete_and_read):
            await regions.operate(operation, config)
        await west.write("t", [b"new"])
        await regions.run_link(config.reversed())
        assert await east.values("t") == await west.values("t") == [[b"new"], []]

    in_two_regions(story)()
