"""Two simulated clusters, east and west, on which tests run mirror links and the operations on them."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from unittest.mock import patch

from streamkeep import Admin, Consumer, Producer, errors
from streamkeep.mirror import Endpoint, LinkConfig
from streamkeep.mirror.catalog import topics_of_link
from streamkeep.mirror.link import Link, open_source
from streamkeep.mirror.operations.steps import StoredPoints
from streamkeep.mirror.progress.state import ensure_state_topic
from streamkeep_common import topics
from streamkeep_common.mirroring import state_name
from streamkeep_coordinator.metadata import internal_topics
from tests.simulator.groups.story import few_offsets_partitions
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster


class Region:
    """One of the two clusters, with a client that the test uses to write and to look."""

    def __init__(self, cluster, stack):
        self.cluster, self._stack = cluster, stack
        self.client = cluster.client()
        stack.push_async_callback(self.client.close)
        self.admin = Admin(self.client)
        self.endpoint = Endpoint(",".join(cluster.coordinator_addresses))

    async def write(self, topic, values, partition=0, **options):
        async with Producer(self.client) as producer:
            await (await producer.send_many(topic, values, partition=partition, **options))

    async def producer(self, transactional_id):
        return await self._stack.enter_async_context(Producer(self.client, transactional_id=transactional_id))

    async def commit(self, topic, value, *, offset=None, partitions=(0, 1)):
        """Commit a transaction that writes `value` to each partition, and `offset` for the group g."""
        async with (
            Producer(self.client, transactional_id=f"{topic}-writer") as producer,
            Consumer(self.client, group="g") as consumer,
            producer.transaction() as transaction,
        ):
            for partition in partitions:
                await transaction.send(topic, value, partition=partition)
            if offset is not None:
                await consumer.assign([(topic, 0)])
                transaction.commit_offsets(consumer, {(topic, 0): offset})

    async def records(self, topic):
        """Return each partition's committed records, or None if the topic does not exist."""
        async with Consumer(self.client) as consumer:
            try:
                partitions = await consumer.partitions_for(topic)
            except errors.UnknownTopicError:
                return None
            await consumer.assign(dict.fromkeys(partitions, "earliest"))
            found = [[] for _ in partitions]
            async for record in consumer.records(until=await consumer.end_offsets(partitions)):
                found[record.partition].append(record)
            return found

    async def values(self, topic):
        records = await self.records(topic)
        return records and [[each.value for each in partition] for partition in records]

    async def offset(self, topic, group="g"):
        return (await self.admin.list_group_offsets([group])).values_or_raise()[group][topic, 0].offset

    async def state(self, topic):
        return state_name((await self.admin.describe_topic(topic)).mirror.state)


class Regions:
    """Runs links and operations on machines of their own, so that a test can kill them."""

    def __init__(self, simulation, east, west):
        self.simulation, self.east, self.west = simulation, east, west
        self.sleep = east.cluster.sleep
        self._by_endpoint = {each.endpoint.bootstrap: each for each in (east, west)}

    def config(self, *patterns, name="dr"):
        return LinkConfig(
            name=name, source=self.east.endpoint, destination=self.west.endpoint, topics=patterns
        )

    def start(self, host, config, work):
        """Start `work(config, source, destination)` on a new machine, and return the machine and the task."""
        machine = self.simulation.machine(host)
        source, destination = (
            self._by_endpoint[each.bootstrap] for each in (config.source, config.destination)
        )

        async def run():
            async with source.cluster.client(machine) as one, destination.cluster.client(machine) as other:
                return await work(config, one, other)

        return machine, machine.spawn(run())

    async def operate(self, operation, config, **options):
        """Run an operation that takes a link's config and a client of each cluster."""
        return await self.start("operator", config, lambda *arguments: operation(*arguments, **options))[1]

    def start_link(self, config):
        """Start a link, and return its machine and task."""

        async def link(config, source, destination):
            async with open_source(config, source) as opened:
                await Link(config, opened, destination).run()

        return self.start(f"link-{len(self.simulation.processes)}", config, link)

    async def run_link(self, config, *, topics=None):
        """Start a link, wait until it has caught up with `topics` or all, and return its machine and task."""
        machine, task = self.start_link(config)
        await self.caught_up(config if topics is None else replace(config, topics=tuple(topics)))
        return machine, task

    async def stop_link(self, link):
        link[1].cancel()
        await asyncio.wait([link[1]])

    async def caught_up(self, config):
        """Wait until the link has stored a new restore point with everything that its source has."""
        source, destination = (
            self._by_endpoint[each.bootstrap] for each in (config.source, config.destination)
        )
        wanted = [
            each.name
            for each in await source.admin.list_topics()
            if config.selects_topic(each.name) and not each.internal
        ]
        while not (mirrors := await topics_of_link(destination.client, config.name)).keys() >= set(wanted):
            await self.sleep(0.2)
        await ensure_state_topic(destination.client, config.name)
        copied = [each for name, each in mirrors.items() if name in wanted and each.mirror.state]
        async with StoredPoints(destination.client, config.name) as stored:
            await stored.wait_for_source(source.client, copied, copied, 30)


def play(story, *, brokers=1, seed=1):
    """Run `story(regions)` and return its result. Each cluster has few group and transaction partitions."""

    async def main(simulation):
        clusters = [WholeCluster(simulation, brokers=brokers, prefix=each) for each in ("east-", "west-")]
        await asyncio.gather(*(each.start() for each in clusters))
        async with AsyncExitStack() as stack:
            result = await story(Regions(simulation, *(Region(each, stack) for each in clusters)))
        assert not [failure for each in clusters for failure in each.failures]
        return result

    with (
        few_offsets_partitions(),
        patch.object(topics, "TRANSACTIONS_PARTITIONS", 1),
        patch.object(internal_topics, "TRANSACTIONS_PARTITIONS", 1),
    ):
        return run_simulation(seed, main, max_time_s=600)


def in_two_regions(story):
    """Make a test of a coroutine function that takes `Regions`."""

    def test():
        play(story)

    return test
