"""A link does not copy what a rebuild of its source has lost."""

from dataclasses import replace

import pytest

from streamkeep import Acl
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.switchover import switchover
from streamkeep.mirror.planning import settings_in
from tests.simulated.cluster.test_lost_metadata import lose_metadata, rebuilt
from tests.simulator.regions import in_two_regions

RULE = Acl("User:shop", "read", "topic", "t")
FOLLOWS_S = 8


async def kept_in(region):
    settings = settings_in(await region.admin.describe_topic("t"))
    return settings["retention_ms"], await region.admin.list_acls(), await region.values("t")


@in_two_regions
async def test_the_mirror_keeps_its_settings_rules_and_records_until_the_source_is_configured(regions):
    east, west, config = regions.east, regions.west, replace(regions.config("t"), acls=True)
    await east.admin.create_topic("t", partitions=1, settings={"retention_ms": "1h"})
    await east.admin.add_acls([RULE])
    await east.write("t", [b"old"])
    await regions.run_link(config)
    await regions.sleep(3)
    await lose_metadata(east.cluster, rebuilt)
    await east.write("t", [b"new"])
    await east.admin.delete_records({("t", 0): 1})
    await regions.sleep(FOLLOWS_S)
    assert await kept_in(west) == ("3600000", [RULE], [[b"old", b"new"]])
    status = await west.admin.describe_mirror(config.name)
    assert status.state == "degraded" and "source-rebuilt" in {each.code for each in status.details}
    with pytest.raises(MirrorOperationError, match="source-rebuilt"):
        await regions.operate(switchover, config)
    await east.admin.alter_topic_settings("t", unset=["retention_bytes"])
    await regions.sleep(FOLLOWS_S)
    assert await kept_in(west) == ("-1", [], [[b"new"]])
    assert (await west.admin.describe_mirror(config.name)).state == "running"


@in_two_regions
async def test_a_source_that_was_not_rebuilt_may_begin_to_keep_everything(regions):
    await regions.east.admin.create_topic("t", partitions=1)
    await regions.run_link(regions.config("t"))
    await regions.east.admin.alter_topic_settings("t", set={"retention_ms": -1, "retention_bytes": -1})
    await regions.sleep(FOLLOWS_S)
    assert await kept_in(regions.west) == ("-1", [], [[]])
