"""Reports about retention name only the groups that their caller may describe."""

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.retention.survey import retention_notices
from streamctl.reports.topics import describe_topic, topic_fields
from streamkeep import Admin
from tests.integration.authorization.world import simulated


@simulated()
async def test_a_hidden_group_is_neither_named_nor_called_missing(world):
    await world.admin.create_topic("t", partitions=1, settings={"retention_ms": "10s", "retain_for": "kept"})
    await world.fill("t")
    for group in ("own", "secret", "kept"):
        await world.admin.alter_group_offsets(group, {("t", 0): 0})
    await world.allow("ann", "describe topic t", "describe-configs topic t", "describe group own")
    await world.sleep(11)
    cluster = Cluster(client := world.client_of("ann"), Admin(client), warn=pytest.fail)
    (notice,) = await retention_notices(cluster, [await cluster.topic("t")], timeout_s=30)
    assert notice.command == "streamctl topic alter t --set retain_for=kept,own"
    (holder,) = topic_fields(await describe_topic(cluster, "t"))["retained_for"]
    assert (holder["name"], holder["state"], holder["unread_records"]) == ("kept", "unknown", None)
