"""An upgrade from 0.2.0, which has no cluster-wide defaults, changes no topic's settings in effect."""

from functools import partial

import pytest

from streamkeep import Admin
from streamkeep.admin.settings import has_undecided_tier
from tests.compat import settings_program
from tests.compat.mixed_cluster import MixedCluster, Release

pytestmark = pytest.mark.process


async def test_topics_from_before_and_after_the_coordinators_defaults_keep_their_values(tmp_path):
    release = Release("0.2.0", tmp_path)
    run = partial(release.run, program=settings_program.__file__)
    (tmp_path / "bucket").mkdir()
    async with MixedCluster(tmp_path) as cluster, Admin(cluster.bootstrap) as admin:
        await cluster.start(cluster.servers, release)
        await run("early", cluster.bootstrap)
        await cluster.kill(cluster.coordinators)
        for each in cluster.coordinators:
            each.flags |= {"default-min-insync-replicas": "1", "default-tier": "on"}
        await cluster.start(cluster.coordinators, release)
        before = await run("late", cluster.bootstrap, (tmp_path / "bucket").as_uri())
        assert [before[each]["tier"] for each in ("early", "late", "reset")] == ["off", "on", "off"]

        await cluster.kill(cluster.servers)
        for each in cluster.coordinators:
            del each.flags["default-tier"]
        await cluster.start(cluster.servers)
        await admin.create_topic("new", partitions=1, settings={"retention_ms": "1d"})
        after = await settings_program.values(admin)
        for name, settings in before.items():
            assert after[name].items() >= settings.items(), name
        assert after["new"] == after["late"]
        undecided = [each.name for each in await admin.describe_topics() if has_undecided_tier(each)]
        assert undecided == ["early", "reset"]
