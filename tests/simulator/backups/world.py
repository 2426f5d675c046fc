"""Two simulated clusters and a bucket: the east is backed up, and either is restored into."""

import asyncio
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from dataclasses import replace
from unittest.mock import patch

from streamkeep._cluster.coordinators import Target
from streamkeep.backup import Archive, create_backup, restore_backup
from streamkeep.backup.tiers import describe_tier
from streamkeep_common import methods, topics
from streamkeep_common.errors import raise_if_error
from streamkeep_coordinator.metadata import internal_topics
from streamkeep_proto.v1.coordinator_pb2 import EnableTierRequest
from tests.simulator.bucket import SimBucket
from tests.simulator.groups.story import few_offsets_partitions
from tests.simulator.regions import Region, Regions
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster


class World(Regions):
    def __init__(self, simulation, east, west, bucket):
        super().__init__(simulation, east, west)
        self.bucket = bucket
        self.link_settings = {}

    def config(self, *patterns, **options):
        return replace(super().config(*patterns, **options), settings=self.link_settings)

    def archive(self, bucket=None, client=None):
        client = client or self.west.client
        return Archive(bucket or self.bucket, clock=client.clock, rng=client.rng)

    async def enable_tier(self, region, **fields):
        request = EnableTierRequest(url=self.bucket.url, **fields)
        answer = await region.client.coordinators.ask(
            Target.ACTIVE, methods.ENABLE_TIER, request, timeout_s=30
        )
        raise_if_error(answer.error)
        while not (await describe_tier(region.client)).store.marker:
            await self.sleep(0.1)

    async def create_topic(self, name, partitions=2, **settings):
        await self.east.admin.create_topic(name, partitions=partitions, settings={"tier": "on", **settings})

    async def back_up(self, **options):
        return await create_backup(self.east.client, self.bucket.open, **options)

    async def restore(self, region=None, bucket=None, **options):
        return await restore_backup((region or self.west).client, self.archive(bucket), **options)


@contextmanager
def few_partitions():
    with ExitStack() as stack:
        stack.enter_context(few_offsets_partitions())
        for module in (topics, internal_topics):
            stack.enter_context(patch.object(module, "TRANSACTIONS_PARTITIONS", 1))
        yield


@asynccontextmanager
async def started(simulation, *, brokers=1, **settings):
    bucket = SimBucket(simulation.rng("bucket"))
    settings = {"retention_check_ms": "500ms", **settings}
    clusters = [
        WholeCluster(simulation, brokers=brokers, prefix=each, broker_settings=settings)
        for each in ("east-", "west-")
    ]
    for each in clusters:
        each.broker_seams["open_bucket"] = bucket.open
    await asyncio.gather(*(each.start() for each in clusters))
    async with AsyncExitStack() as stack:
        world = World(simulation, *(Region(each, stack) for each in clusters), bucket)
        await world.enable_tier(world.east)
        yield world
    assert not [failure for each in clusters for failure in each.failures]


def with_a_bucket(story):
    """Make a test of a coroutine function that takes a `World`."""

    async def main(simulation):
        async with started(simulation) as world:
            await story(world)

    def test():
        with few_partitions():
            run_simulation(1, main, max_time_s=600)

    return test
