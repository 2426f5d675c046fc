"""A rolling upgrade from 0.2.0, which has no cluster-wide defaults, changes no topic's settings in effect."""

import pytest

from streamkeep import Admin
from streamkeep.admin.settings import source_name
from tests.bench.peers.release import unpack_release
from tests.support.processes.cluster import Cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.process

UNLISTED = {"share_dead_letters": "off", "retain_for": ""}
"""The settings that 0.2.0 does not list, with the values that match its behavior."""


async def values(admin):
    topics = await admin.describe_topics()
    return {topic.name: UNLISTED | {each.name: each.value for each in topic.settings} for topic in topics}


async def restart(server, admin):
    await server.stop()
    await server.start()
    await admin.wait_for_brokers(2)


async def test_topics_from_before_and_after_the_coordinators_defaults_keep_their_values(tmp_path):
    cluster, released = Cluster(tmp_path, brokers=2), unpack_release(tmp_path, "7c3a2ed2")
    for server in cluster.servers:
        server.variables = released
    (tmp_path / "bucket").mkdir()
    async with cluster, Admin(cluster.bootstrap) as admin:
        await admin.wait_for_brokers(2)
        await admin.create_topic("early", partitions=1)
        (await admin.alter_group_offsets("billing", {("early", 0): 0})).values_or_raise()
        cluster.coordinator.flags |= {"default-min-insync-replicas": "1", "default-tier": "on"}
        await restart(cluster.coordinator, admin)
        await admin.enable_tier((tmp_path / "bucket").as_uri())
        for name in ("late", "reset"):
            await admin.create_topic(name, partitions=1, settings={"retention_ms": "1d"})
        await admin.alter_topic_settings("reset", unset=["tier", "min_insync_replicas"])
        before = await values(admin)
        assert [before[each]["tier"] for each in ("early", "late", "reset")] == ["off", "on", "off"]

        for server in cluster.servers:
            server.variables = {}
            await restart(server, admin)
            assert await values(admin) == before
        raised = await eventually(admin.upgrade_features)
        assert raised.level > raised.previous_level
        await admin.create_topic("new", partitions=1, settings={"retention_ms": "1d"})
        assert await values(admin) == before | {"new": before["late"]}
        assert source_name((await admin.describe_topic_settings("new"))["tier"]) == "coordinator"
