"""A cluster in virtual time on which tests stage trouble for transactions: real servers and the real SDK."""

from contextlib import AsyncExitStack
from unittest.mock import patch

from streamkeep import Admin, Consumer, Producer
from streamkeep_common import topics
from streamkeep_coordinator.metadata import internal_topics
from tests.simulator.groups.story import few_offsets_partitions
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster


class Stage:
    """Has the topics `in` and `out` with two partitions each, and closes the clients that it makes."""

    def __init__(self, cluster, stack):
        self.cluster, self.sleep, self._stack = cluster, cluster.sleep, stack
        self.client = self.client_on("operator")
        self.admin = Admin(self.client)

    def client_on(self, machine):
        client = self.cluster.client(self.cluster.simulation.machine(machine))
        self._stack.push_async_callback(client.close)
        return client

    async def producer(self, transactional_id="tx", client=None, **options):
        producer = Producer(client or self.client, transactional_id=transactional_id, **options)
        return await self._stack.enter_async_context(producer)

    async def consumer(self, client=None, **options):
        return await self._stack.enter_async_context(Consumer(client or self.client, **options))

    async def member(self, client=None, **options):
        consumer = await self.consumer(client, group="g", **options)
        await consumer.subscribe("in")
        return consumer

    async def fill(self, count):
        """Write `count` records to each partition of `in`, and return all values in order."""
        values = [b"%d-%03d" % (partition, number) for partition in (0, 1) for number in range(count)]
        async with Producer(self.client) as producer:
            await producer.send_many("in", values[:count], partition=0)
            await producer.send_many("in", values[count:], partition=1)
        return values

    async def read(self, topic="out", **options):
        """The values that a new reader finds now, sorted."""
        async with Consumer(self.client, **options) as consumer:
            partitions = await consumer.partitions_for(topic)
            await consumer.assign(partitions)
            ends = await consumer.end_offsets(partitions)
            return sorted([record.value async for record in consumer.records(until=ends)])

    async def offsets(self):
        found = (await self.admin.list_group_offsets(["g"])).values_or_raise()["g"]
        return {each.partition: committed.offset for each, committed in found.items() if committed.offset}

    async def leader(self, topic, partition=0):
        return (await self.admin.describe_topic(topic)).partitions[partition].leader

    async def host(self):
        return await self.leader(topics.TRANSACTIONS_TOPIC)


def play(story, *, brokers=1, **broker_settings):
    """Run `story(stage)` and return what it returns. All transactional ids have the same host."""
    results = []

    async def main(simulation):
        cluster = WholeCluster(simulation, brokers=brokers, broker_settings=broker_settings)
        await cluster.start()
        async with AsyncExitStack() as stack:
            stage = Stage(cluster, stack)
            for name in ("in", "out"):
                await stage.admin.create_topic(name, partitions=2)
            results.append(await story(stage))
        assert not cluster.failures

    with (
        few_offsets_partitions(),
        patch.object(topics, "TRANSACTIONS_PARTITIONS", 1),
        patch.object(internal_topics, "TRANSACTIONS_PARTITIONS", 1),
    ):
        run_simulation(1, main)
    return results[0]


def staged(**options):
    """Makes a test of a coroutine function that takes a Stage."""

    def decorate(story):
        def test():
            play(story, **options)

        return test

    return decorate


async def write_both(transaction, value):
    """Return when both partitions of `out` have the value."""
    for delivery in [await transaction.send("out", value, partition=number) for number in (0, 1)]:
        await delivery


async def commit_one(producer, value):
    async with producer.transaction() as transaction:
        await transaction.send("out", value, partition=0)
