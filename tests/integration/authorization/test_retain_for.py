"""`retain_for` needs only the right to alter the topic's settings, and brokers need no ACL for it."""

import pytest

from streamkeep import Admin
from streamkeep.errors import AuthorizationFailedError
from tests.integration.authorization.world import simulated

SETTINGS = {"retain_for": "billing", "retention_ms": "1ms"}


@simulated(brokers=3)
async def test_every_replica_learns_an_offset_that_the_topics_owner_may_not_see(world):
    ann = Admin(world.client_of("ann"))
    await world.fill("orders", 5)
    await world.allow("ann", "describe topic orders")
    with pytest.raises(AuthorizationFailedError):
        await ann.alter_topic_settings("orders", set=SETTINGS)
    await world.allow("ann", "alter-configs topic orders")
    await ann.alter_topic_settings("orders", set=SETTINGS)
    (await world.admin.alter_group_offsets("billing", {("orders", 0): 3})).values_or_raise()
    await world.sleep(15)
    logs = [each.machine.component.logs.get(world.ids["orders"], 0) for each in world.brokers.values()]
    assert [each.needed_from for each in logs] == [3] * 3
    with pytest.raises(AuthorizationFailedError):
        (await ann.list_group_offsets(["billing"])).values_or_raise()
