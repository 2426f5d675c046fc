"""A rebalance on real servers in virtual time: its rate limit, and what it does while a broker is down."""

import asyncio

import pytest

from streamctl.cluster import Cluster
from streamctl.commands.partition.pace import Pace
from streamctl.commands.rebalance.proposal import propose
from streamctl.commands.rebalance.running import carry_out
from streamctl.commands.server.draining import until_drained
from streamctl.errors import CommandError
from streamkeep import Admin, Producer
from streamkeep_common.limits import MIB
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster


async def rebalance(cluster, rate_bytes=0):
    await carry_out(cluster, await propose(cluster), Pace(4, rate_bytes), stall_timeout_s=10)


async def one_of(world):
    await world.start_coordinator()
    await world.start_broker(1)


def test_a_large_copy_keeps_to_the_rate_and_slow_progress_is_not_a_stall():
    async def story(simulation):
        world = WholeCluster(simulation, brokers=2)
        await one_of(world)
        async with world.client() as client, Admin(client) as admin, Producer(client) as producer:
            await admin.create_topic("t", partitions=1)
            for _ in range(48):
                await producer.send("t", world.rng.randbytes(MIB // 2))
            await producer.flush()
            await world.start_broker(2)
            await admin.drain_broker(1)
            began_s = client.clock.monotonic()
            await rebalance(Cluster(client, admin, warn=pytest.fail), rate_bytes=MIB)
            assert 20 < client.clock.monotonic() - began_s < 30
            assert list((await admin.describe_topic("t")).partitions[0].replicas) == [2]

    run_simulation(1, story)


def test_a_rebalance_names_the_broker_that_it_waits_for_and_resumes_once_that_is_back():
    async def story(simulation):
        world, warnings = WholeCluster(simulation, brokers=3), []
        await one_of(world)
        async with world.client() as client, Admin(client) as admin:
            cluster = Cluster(client, admin, warn=warnings.append)
            await admin.create_topic("t", partitions=12, replication_factor=1)
            await world.start_broker(2)
            await world.start_broker(3)
            proposal = await propose(cluster)
            world.brokers[3].kill()
            with pytest.raises(CommandError, match="waiting for broker 3"):
                await carry_out(cluster, proposal, Pace(4, 0), stall_timeout_s=10)
            await world.start_broker(3)
            await rebalance(cluster)
            brokers = (await admin.describe_cluster()).brokers
            assert [(each.replicas, each.leaders) for each in brokers] == [(4, 4)] * 3

    run_simulation(1, story)


async def drain(cluster, broker_id, pace):
    proposal = await propose(cluster, draining=broker_id)
    proposal.check(pace.at_once)
    await cluster.admin.drain_broker(broker_id)
    await until_drained(cluster, broker_id, proposal, pace, stall_timeout_s=60)


def test_a_move_in_progress_gets_a_rate_then_another_and_then_none():
    async def story(simulation):
        world = WholeCluster(simulation, brokers=2)
        await one_of(world)
        async with world.client() as client, Admin(client) as admin, Producer(client) as producer:
            cluster = Cluster(client, admin, warn=pytest.fail)
            await admin.create_topic("t", partitions=1)
            for _ in range(48):
                await producer.send("t", world.rng.randbytes(MIB // 2))
            await producer.flush()
            await world.start_broker(2)
            for pace in (Pace(4, 1024, is_given=True), Pace(4, 2048, is_given=True), Pace(4, 0)):
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(drain(cluster, 1, pace), 10)
                assert [each.rate_bytes for each in await admin.list_reassignments()] == [
                    pace.rate_bytes or 2048
                ]
            await admin.reassign_partitions({("t", 0): [2]})
            assert [each.rate_bytes for each in await admin.list_reassignments()] == [2048]
            await asyncio.wait_for(drain(cluster, 1, Pace(4, 0, is_given=True)), 10)

    run_simulation(1, story)


def test_a_cluster_of_three_shrinks_to_two_and_keeps_its_groups_offsets():
    async def story(simulation):
        world = WholeCluster(simulation, brokers=3)
        await world.start()
        async with world.client() as client, Admin(client) as admin:
            await admin.create_topic("t", partitions=3, replication_factor=2)
            (await admin.alter_group_offsets("g", {("t", 0): 0})).values_or_raise()
            await drain(Cluster(client, admin, warn=pytest.fail), 3, Pace(100, 0))
            await world.sleep(12)
            assert {each.replication_factor for each in await admin.list_topics()} == {2}
            assert [each.group for each in await admin.list_groups()] == ["g"]

    run_simulation(1, story)
