"""The cluster says which version each server runs, and nothing about a server that is gone."""

import streamkeep
from streamkeep import Admin
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster


def test_running_servers_have_a_version_and_stopped_ones_have_none():
    async def story(simulation):
        cluster = WholeCluster(simulation, coordinators=3, brokers=2)
        await cluster.start()
        async with cluster.client() as client:
            admin = Admin(client)

            async def versions():
                await cluster.sleep(10)
                servers = [
                    *(await admin.describe_quorum()).members,
                    *(await admin.describe_cluster()).brokers,
                ]
                return [each.version for each in servers]

            own = streamkeep.__version__
            assert await versions() == [own] * 5
            cluster.coordinators[3].kill()
            cluster.brokers[2].kill()
            assert await versions() == [own, own, "", own, ""]

    run_simulation(1, story)
