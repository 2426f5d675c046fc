"""A simulated cluster with the topic `t` and the queue `q`, for tests that stage one situation each."""

import asyncio
from contextlib import asynccontextmanager

from streamkeep import Admin, Consumer, Producer, QueueConsumer
from streamkeep._cluster.routing import find_hosts
from tests.simulator.groups.story import few_offsets_partitions
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster


class World:
    def __init__(self, cluster, client, admin, producer):
        self.cluster, self.client, self.admin, self.producer = cluster, client, admin, producer

    def now_s(self):
        return self.client.clock.monotonic()

    async def send(self, values, **arguments):
        await (await self.producer.send_many("t", values, **arguments))

    def consumer(self, client=None, **options):
        return QueueConsumer(client or self.client, "t", queue="q", **options)

    @asynccontextmanager
    async def working(self, handler, *, concurrency=1, **options):
        """Run a worker during the block, and stop it gracefully afterwards."""
        async with self.consumer(**options) as queue:
            running = asyncio.create_task(queue.run(handler, concurrency=concurrency))
            yield queue
        await running

    def spawn_worker(self, name, handler, *, concurrency=1, **options):
        """Start a worker on a machine of its own, and return the machine."""
        machine = self.cluster.simulation.machine(name)

        async def work():
            async with self.cluster.client(machine) as client, self.consumer(client, **options) as queue:
                await queue.run(handler, concurrency=concurrency)

        machine.spawn(work())
        return machine

    async def until(self, condition, within_s=120):
        async with asyncio.timeout(within_s):
            while not condition():
                await asyncio.sleep(0.05)

    async def described(self, condition, within_s=120):
        """Return the queue's description once it meets the condition."""
        async with asyncio.timeout(within_s):
            while not condition(info := await self.admin.describe_queue("q")):
                await asyncio.sleep(0.2)
        return info

    async def drained(self):
        await asyncio.sleep(
            1
        )  # The host hears of new records with the leader's next heartbeat at the latest.
        return await self.described(
            lambda info: not (info.backlog or info.leased or info.waiting or info.blocked)
        )

    async def host(self):
        """Return the number of the broker that hosts the queue."""
        address = (await find_hosts(self.client, ["q"], timeout_s=10))["q"]
        return int(address.partition(":")[0].removeprefix("broker-"))

    async def read(self, topic):
        async with Consumer(self.client, idle_timeout_ms=1_000) as consumer:
            await consumer.assign([(topic, 0)])
            return [record async for record in consumer]


def on_cluster(story, *, nodes=1, partitions=1, settings=None, **cluster_options):
    async def main(simulation):
        cluster = WholeCluster(simulation, coordinators=1, brokers=nodes, **cluster_options)
        await cluster.start()
        async with cluster.client() as client, Admin(client) as admin, Producer(client) as producer:
            await admin.wait_for_brokers(nodes)
            await admin.create_topic("t", partitions=partitions, settings=settings)
            await story(World(cluster, client, admin, producer))
        assert not cluster.failures

    with few_offsets_partitions():
        run_simulation(1, main)


def numbered(count):
    return [b"%d" % number for number in range(count)]
