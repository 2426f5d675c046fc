"""Whoever meets a release before 0.8.0 refuses it and names the step, and that release keeps its data."""

import asyncio
import re
import sys

import pytest

from streamkeep import Admin, Producer
from streamkeep.errors import StreamkeepError, UnsupportedFeatureError
from streamkeep_common.minimum_level import MIN_FEATURE_LEVEL, UPGRADE_STEP
from tests.compat.mixed_cluster import MixedCluster, Release
from tests.compat.test_stored_cluster import unpacked
from tests.support.ports import reserve_address
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.process

STEP = re.escape(UPGRADE_STEP)
SESSION_TIMEOUT_MS = 3_000


async def streamctl(bootstrap, *words):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "streamctl", "--bootstrap", bootstrap, *words),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        output, _ = await asyncio.wait_for(process.communicate(), DEADLINE_S)
    finally:
        if process.returncode is None:
            process.kill()
    return process.returncode, " ".join(output.decode().split())


async def check_clients_and_brokers_refuse(cluster):
    async with Admin(cluster.bootstrap) as admin:
        with pytest.raises(UnsupportedFeatureError, match=STEP):
            await admin.create_topic("new")
        assert (await admin.describe_features()).level < MIN_FEATURE_LEVEL
    with pytest.raises(UnsupportedFeatureError, match=STEP):
        async with Producer(cluster.bootstrap) as producer:
            await (await producer.send("orders", b"new"))
    code, said = await streamctl(cluster.bootstrap, "registry", "run", "--listen", reserve_address())
    assert code and UPGRADE_STEP in said, said
    link, both = cluster.folder / "link.toml", cluster.bootstrap
    link.write_text(f'name = "dr"\ntopics = ["orders"]\nsource = "{both}"\ndestination = "{both}"\n')
    code, said = await streamctl(cluster.bootstrap, "mirror", "run", link)
    assert code and UPGRADE_STEP in said, said
    with pytest.raises(AssertionError, match=STEP):  # It exits, and the error has its log.
        await cluster.new_broker(4).start()


@pytest.mark.parametrize("name", ["0.1.0", "0.4.0", "0.7.0"])
async def test_a_rolling_upgrade_is_refused_and_the_old_release_still_opens_everything(name, tmp_path):
    release = Release(name, tmp_path)
    async with MixedCluster(tmp_path) as cluster:
        await cluster.start(cluster.servers, release)
        await release.run("fill", cluster.bootstrap)
        before = await release.run("read", cluster.bootstrap)
        await check_clients_and_brokers_refuse(cluster)

        *new_coordinators, old_coordinator = cluster.coordinators
        new_broker, *old_brokers = cluster.brokers
        await cluster.kill([*new_coordinators, new_broker])
        await cluster.start(new_coordinators)
        starting = asyncio.create_task(cluster.start([new_broker]))
        await until(lambda: cluster.who_logged("coordinator 3 runs an older release"))
        await until(lambda: UPGRADE_STEP in old_coordinator.log_path.read_text())
        await old_coordinator.kill()  # The brokers alone must hold the upgrade back too.
        await until(lambda: cluster.who_logged("broker 2 runs an older release"))
        async with Admin(cluster.bootstrap, request_timeout_ms=3 * SESSION_TIMEOUT_MS) as admin:
            with pytest.raises(StreamkeepError, match="once no server of an older release is running"):
                await admin.create_topic("new")
        assert all(each.is_running() for each in old_brokers)

        starting.cancel()
        await asyncio.gather(starting, return_exceptions=True)
        await cluster.kill([*new_coordinators, new_broker])
        await cluster.kill(old_brokers)
        await cluster.start(cluster.servers, release)
        assert await release.run("read", cluster.bootstrap) == before
        await release.run("produce", cluster.bootstrap)


async def test_todays_client_raises_the_level_of_a_cluster_that_runs_the_last_release(tmp_path):
    unpacked("0.7.0/recovered", tmp_path)
    async with MixedCluster(tmp_path) as cluster, Admin(cluster.coordinators[0].address) as admin:
        await cluster.start([cluster.coordinators[0], *cluster.brokers], Release("0.8.0", tmp_path))
        with pytest.raises(UnsupportedFeatureError, match=STEP):
            await admin.list_users()
        code, said = await streamctl(cluster.coordinators[0].address, "cluster", "upgrade")
        assert code == 0, said
        assert await admin.list_users() == ["intern", "shop"]
