"""Whoever meets a release before 0.8.0 refuses it and names the step, and that release keeps its data."""

import asyncio
import re
import sys
from contextlib import suppress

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


async def streamctl_says(words, *arguments):
    """Run streamctl until it has printed these words. A link would go on waiting for the upgrade."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "streamctl", *arguments),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    said = ""
    try:
        async with asyncio.timeout(DEADLINE_S):
            while words not in " ".join(said.split()):
                line = await process.stdout.readline()
                assert line, f"it has ended without saying so: {said}"
                said += line.decode()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()


@pytest.mark.parametrize("name", ["0.1.0", "0.7.0"])
async def test_clients_links_the_registry_and_brokers_refuse_an_older_cluster(name, tmp_path):
    unpacked(f"{name}/recovered", tmp_path)
    async with MixedCluster(tmp_path) as cluster:
        await cluster.start(cluster.coordinators[:1], Release(name, tmp_path))
        address = cluster.coordinators[0].address
        async with Admin(address) as admin:
            with pytest.raises(UnsupportedFeatureError, match=STEP):
                await admin.create_topic("new")
            assert (await admin.describe_features()).level < MIN_FEATURE_LEVEL
        with pytest.raises(UnsupportedFeatureError, match=STEP):
            async with Producer(address) as producer:
                await (await producer.send("orders", b"new"))
        await streamctl_says(
            UPGRADE_STEP, "--bootstrap", address, "registry", "run", "--listen", reserve_address()
        )
        link = tmp_path / "link.toml"
        link.write_text(
            f'name = "dr"\ntopics = ["orders"]\nsource = "{address}"\ndestination = "{address}"\n'
        )
        await streamctl_says(UPGRADE_STEP, "mirror", "run", link)
        with pytest.raises(AssertionError, match=STEP):  # It exits, and the error has its log.
            await cluster.brokers[0].start()


@pytest.mark.parametrize("name", ["0.1.0", "0.4.0", "0.7.0"])
async def test_a_rolling_upgrade_is_refused_and_the_old_release_still_opens_everything(name, tmp_path):
    release = Release(name, tmp_path)
    async with MixedCluster(tmp_path) as cluster:
        await cluster.start(cluster.servers, release)
        await release.run("fill", cluster.bootstrap)
        before = await release.run("read", cluster.bootstrap)

        *new_coordinators, old_coordinator = cluster.coordinators
        new_broker, *old_brokers = cluster.brokers
        await cluster.kill([*new_coordinators, new_broker])
        await cluster.start(new_coordinators)
        cluster.start_in_background(new_broker)  # It is never ready, because it cannot register.
        await until(lambda: cluster.who_logged("coordinator 3 runs an older release"))
        await until(lambda: "this release needs at least" in old_coordinator.log_path.read_text())
        await old_coordinator.kill()  # The brokers alone must hold the upgrade back too.
        await until(lambda: cluster.who_logged("broker 2 runs an older release"))
        async with Admin(cluster.bootstrap, request_timeout_ms=3 * SESSION_TIMEOUT_MS) as admin:
            with pytest.raises(StreamkeepError, match="once no server of an older release is running"):
                await admin.create_topic("new")
        assert all(each.is_running() for each in old_brokers)

        await cluster.kill([*new_coordinators, new_broker])
        await cluster.kill(old_brokers)
        await cluster.start(cluster.servers, release)
        assert await release.run("read", cluster.bootstrap) == before
        await release.run("produce", cluster.bootstrap)


async def test_todays_client_raises_the_level_of_a_cluster_that_runs_the_last_release(tmp_path):
    unpacked("0.7.0/recovered", tmp_path)
    cluster = MixedCluster(tmp_path)
    address = cluster.coordinators[0].address
    async with cluster, Admin(address) as admin:
        await cluster.start([cluster.coordinators[0], *cluster.brokers], Release("0.8.0", tmp_path))
        with pytest.raises(UnsupportedFeatureError, match=STEP):
            await admin.list_users()
        await streamctl_says(f"from 26 to {MIN_FEATURE_LEVEL}", "--bootstrap", address, "cluster", "upgrade")
        assert await admin.list_users() == ["intern", "shop"]
