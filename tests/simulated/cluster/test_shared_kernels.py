"""Health names brokers that share a kernel and a partition, and its remedy separates their replicas."""

import asyncio

import pytest

from streamctl.cluster import Cluster
from streamctl.commands.partition.moves import until_moved
from streamctl.commands.rebalance.proposal import propose
from streamctl.reports.health import check_health
from streamkeep import Admin
from tests.simulator.disk import BOOT_ID
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster

NODE_OF = {1: "a", 2: "b", 3: "c", 4: "d"}


def boot_on(host, node):
    host.disk.remove_file(BOOT_ID)
    file = host.disk.open(BOOT_ID, create=True)
    file.append([node.encode()])
    file.close()


async def move_to(cluster, number, node):
    cluster.brokers[number].kill()
    await asyncio.sleep(10)
    boot_on(cluster.brokers[number], node)
    await cluster.start_broker(number)
    await asyncio.sleep(10)


def test_replicas_that_a_moved_broker_takes_to_one_node_are_a_warning_until_the_cluster_is_rebalanced():
    async def story(simulation):
        cluster = WholeCluster(simulation, brokers=len(NODE_OF), broker_settings={"rack": ""})
        for number, node in NODE_OF.items():
            boot_on(cluster.brokers[number], node)
        await cluster.start()
        async with cluster.client() as client:
            admin = Admin(client)
            operator = Cluster(client, admin, warn=pytest.fail)

            async def warnings():
                return [each for each in await check_health(operator) if each.code == "shared-kernel"]

            await admin.wait_for_brokers(len(NODE_OF))
            await admin.create_topic("orders", partitions=4, replication_factor=3)
            assert not await warnings()

            await move_to(cluster, 2, "a")
            (found,) = await warnings()
            assert found.is_warning and found.name == "1,2" and "such as orders:" in found.problem
            assert "orders" not in found.as_seen_with(topics=(), cluster=True).problem
            assert found.problem.endswith("; run `streamctl cluster rebalance`")
            moves = {each.key: each.target for each in (await propose(operator)).moves}
            await admin.reassign_partitions(moves)
            await until_moved(operator, list(moves), stall_timeout_s=60)
            assert not await warnings()

    run_simulation(1, story, max_time_s=600)
