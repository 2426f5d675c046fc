"""A link does not undo the commits that a group has made in a mirror itself."""

import pytest

from streamkeep import Consumer
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.mirror_operations.scenes import fail_over, mirrored
from tests.simulator.regions import in_two_regions

FOLLOWS_S = 3


async def read(region, group="g"):
    async with Consumer(region.client, group=group, idle_timeout_ms=500) as consumer:
        await consumer.subscribe("t")
        count = len([each async for each in consumer])
        await consumer.commit()
    return count


@pytest.mark.parametrize("operation", [switchover, fail_over])
def test_the_link_follows_a_reset_but_keeps_a_commit_in_the_mirror_even_after_a_restart(operation):
    @in_two_regions
    async def story(regions):
        (config, link), east, west = await mirrored(regions), regions.east, regions.west

        async def after(side, offset):
            await side.admin.alter_group_offsets("g", {("t", 0): offset})
            await regions.sleep(FOLLOWS_S)
            return await west.offset("t")

        await east.write("t", [b"more"] * 10)
        steps = ((east, 4), (east, 0), (west, 5), (east, 3), (east, 7), (west, 9))
        assert [await after(*each) for each in steps] == [4, 0, 5, 5, 7, 9]
        await regions.stop_link(link)
        await regions.run_link(config)
        options = {"keep_ahead": True} if operation is switchover else {}
        (warning,) = (await regions.operate(operation, config, **options)).warnings
        assert warning.startswith("group g has read further") and await west.offset("t") == 9

    story()


@in_two_regions
async def test_a_reversed_link_moves_back_a_group_that_had_read_lost_records(regions):
    (config, link), east = await mirrored(regions), regions.east
    await regions.stop_link(link)
    await east.write("t", [b"lost"] * 3)
    await read(east)
    await regions.operate(fail_over, config)
    await regions.operate(failback, config)
    await regions.run_link(config.reversed())
    await regions.sleep(FOLLOWS_S)
    assert await east.offset("t") == 1
