"""A replica that would be allowed to stay in sync also gets in sync, under continuous writes."""

import asyncio

import pytest

from streamkeep import Admin, Producer
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster


@pytest.mark.parametrize("delay_s", [0.25, 0.6, 1.0])
@pytest.mark.parametrize("reason", ["move", "restart"])
def test_a_slower_replica_joins_and_stays(delay_s, reason):
    async def story(simulation):
        world = WholeCluster(simulation, brokers=3, broker_settings={"journal_bytes": "8MiB"})
        await world.start()
        async with world.client() as client, Admin(client) as admin, Producer(client) as producer:

            async def write():
                while True:
                    await producer.send("t", b"x")
                    await world.sleep(0.05)

            await admin.create_topic("t", partitions=1)
            await admin.reassign_partitions({("t", 0): [1, 2] if reason == "move" else [1, 2, 3]})
            await admin.wait_until_moved()
            writing = asyncio.ensure_future(write())
            if reason == "restart":
                world.brokers[3].kill()
                await world.sleep(5)
                starting = world.launch_broker(3)
            # The disk is slow from the start, because one that has been fast would be set aside.
            world.brokers[3].machine.workers.delay_s = (0.9 * delay_s, delay_s)
            if reason == "restart":
                await starting
            await admin.reassign_partitions({("t", 0): [1, 2, 3]})
            await admin.wait_until_in_sync("t", timeout_ms=30_000)
            for _ in range(10):
                await world.sleep(0.5)
                assert 3 in (await admin.describe_topic("t")).partitions[0].isr
            writing.cancel()

    run_simulation(1, story)
