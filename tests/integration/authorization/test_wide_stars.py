"""Brokers enforce the reach of each star, and health names the wide ones that allow writing."""

import pytest

from streamkeep import Acl, StreamkeepError
from streamkeep.admin.access import copy_acls
from streamkeep_common.image.access import acl_to_record
from tests.integration.authorization.test_denied_checks import health_of
from tests.integration.authorization.world import simulated

STAR = Acl("User:shop", "write", "topic", "*")


async def named(world):
    return [each.name for each in await health_of(world, "admin") if each.code == "wide-star"]


@simulated()
async def test_a_wide_star_writes_the_clusters_topics_and_is_named_until_it_is_added_afresh(world):
    await world.admin.create_topic("__schemas", partitions=1)
    await copy_acls(world.client_of("admin"), map(acl_to_record, [STAR, STAR._replace(operation="read")]))
    await world.sleep(0.1)
    await (await world.producer("shop")).send_and_wait("__schemas", b"")
    assert await named(world) == ["User:shop"]

    await world.admin.remove_acls([STAR, STAR._replace(operation="read")])
    await world.allow("shop", "write topic *")
    producer = await world.producer("shop")
    await producer.send_and_wait("orders", b"")
    with pytest.raises(StreamkeepError, match="__schemas"):
        await producer.send_and_wait("__schemas", b"")
    assert await named(world) == []
