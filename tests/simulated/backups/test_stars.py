"""A star keeps its reach when a backup or a link takes it to another cluster."""

from dataclasses import replace

from streamkeep import Acl
from streamkeep.admin.access import copy_acls
from streamkeep_common.image.access import acl_to_record
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.regions import in_two_regions

WIDE, NARROW = (Acl(f"User:{name}", "write", "topic", "*") for name in ("wide", "narrow"))


async def add_both(region):
    await copy_acls(region.admin._client, [acl_to_record(WIDE)])  # This is how 0.8.0 stored it.
    await region.admin.add_acls([NARROW])


async def writers_of(region, topic):
    decisions = {
        it: await region.admin.check_access(it.principal, "write", "topic", topic) for it in (WIDE, NARROW)
    }
    return {rule for rule, decision in decisions.items() if decision}


async def check_reach(region):
    assert await writers_of(region, "orders") == {WIDE, NARROW}
    assert await writers_of(region, "__schemas") == {WIDE}


@with_a_bucket
async def test_a_restore_neither_widens_nor_narrows_a_star(world):
    await world.create_topic("t", 1)
    await add_both(world.east)
    await world.back_up()
    await world.restore()
    await check_reach(world.west)


@in_two_regions
async def test_a_link_neither_widens_nor_narrows_a_star_and_removes_either(regions):
    await regions.east.admin.create_topic("t", partitions=1)
    await add_both(regions.east)
    await regions.run_link(replace(regions.config("t"), acls=True))
    await regions.sleep(5)
    await check_reach(regions.west)
    assert await regions.east.admin.remove_acls([WIDE, NARROW]) == [WIDE, NARROW]
    await regions.sleep(5)
    assert await regions.west.admin.list_acls() == []
