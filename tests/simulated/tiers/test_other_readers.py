"""Work queues and mirror links read a tiered topic as one log, and a tiered mirror changes regions."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from streamkeep import QueueConsumer
from streamkeep._cluster.coordinators import Target
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.failover import failover
from streamkeep_common.methods import ENABLE_TIER
from streamkeep_proto.v1.coordinator_pb2 import EnableTierRequest
from tests.simulator.bucket import SimBucket
from tests.simulator.regions import Region, Regions
from tests.simulator.seed_run import until
from tests.simulator.simulation import run_simulation
from tests.simulator.tiers.scenes import FIRST, T, offloaded, play
from tests.simulator.tiers.world import BROKER_SETTINGS, TIERED, shortened
from tests.simulator.whole_cluster import WholeCluster


def test_a_queue_gets_every_job_from_the_bucket_after_an_outage():
    async def scene(world):
        await offloaded(world, 60)
        world.bucket.is_down = True
        asyncio.get_running_loop().call_later(5, world.bucket.heal)
        offsets = []
        async with QueueConsumer(world.client, T, queue="q") as queue:
            while len(offsets) < 60:
                jobs = await queue.take(20)
                offsets += [job.offset for job in jobs]
                await jobs.ack()
        assert sorted(offsets) == list(range(60))

    play(scene)


@pytest.mark.parametrize("lost", [0, 1, 2])
@pytest.mark.parametrize("has_begun", [False, True])
def test_a_queue_finishes_after_a_repair_and_accounts_for_the_jobs_that_were_given_up(lost, has_begun):
    async def scene(world):
        await world.create(T)
        await world.admin.create_queue("q", T)
        for _ in range(3):
            await world.write(T, 5)
            await world.offload(T)
        if has_begun:
            async with QueueConsumer(world.client, T, queue="q") as queue:
                await queue.take(15)
        key, entry = list(world.entries(T).items())[lost]
        gone = range(entry.base_offset, entry.end_offset)
        world.lose(key)
        assert await world.repair({FIRST: gone}) == {FIRST: set(gone)} and len(gone) == 5
        if not has_begun:  # Even without workers, the queue's host may have read the jobs into its cache.
            for broker_id, broker in world.cluster.brokers.items():
                broker.kill()
                await world.cluster.start_broker(broker_id)
        done = []

        async def work():
            async with QueueConsumer(world.client, T, queue="q") as queue:
                while True:
                    jobs = await queue.take(20)
                    done.extend(job.offset for job in jobs)
                    await jobs.ack()

        working = asyncio.ensure_future(work())
        await asyncio.sleep(20)
        info = await world.admin.describe_queue("q")
        working.cancel()
        await asyncio.wait([working])
        missed = 15 - len(done)  # the queue's broker may still have had the lost jobs in its cache
        assert len(set(done)) == len(done) and set(done) | set(gone) == set(range(15))
        assert missed == 5 or has_begun
        assert (info.backlog, info.leased, info.waiting, info.acknowledged) == (0, 0, 0, len(done))
        assert (info.expired, info.superseded) == ((0, missed) if lost else (missed, 0))

    play(scene)


def test_a_topic_is_described_as_tiered_after_its_uploads_are_turned_off():
    async def scene(world):
        await offloaded(world, 10)
        await world.admin.alter_topic_settings(T, set={"tier": "off"})
        await world.admin.create_topic("local", partitions=1, settings={"tier": "off"})
        assert [each.is_tiered for each in await world.admin.describe_topics([T, "local"])] == [True, False]

    play(scene)


async def tiered_region(simulation, prefix, stack):
    cluster = WholeCluster(simulation, prefix=prefix, broker_settings=BROKER_SETTINGS)
    bucket = SimBucket(simulation.rng(prefix))
    cluster.broker_seams["open_bucket"] = bucket.open
    await cluster.start()
    region = Region(cluster, stack)
    await region.client.coordinators.ask(
        Target.ACTIVE, ENABLE_TIER, EnableTierRequest(url=bucket.url), timeout_s=10
    )
    return region


async def write_and_release(region, writer, values):
    await writer.write(T, values)
    (log,) = (each for each in region.cluster.brokers[1].machine.component.logs if each.topic == T)
    end = log.log_end_offset
    await asyncio.sleep(2)
    await until(lambda: log.log_start_offset >= max(end, log.log_end_offset), 30, "the log leaves the disk")


def test_a_tiered_mirror_of_a_tiered_topic_fails_over_and_back():
    old, copied, lost, new = ([b"%s %d" % (name, n) for n in range(50)] for name in (b"a", b"b", b"c", b"d"))

    async def story(simulation):
        async with AsyncExitStack() as stack:
            east, west = [await tiered_region(simulation, each, stack) for each in ("east-", "west-")]
            regions = Regions(simulation, east, west)
            local = {name: TIERED[name] for name in ("tier", "local_retention_bytes", "tier_upload_ms")}
            config = replace(regions.config(T), settings=local)
            await east.admin.create_topic(T, partitions=1, settings=TIERED)
            await write_and_release(east, east, old)
            link = await regions.run_link(config)
            await write_and_release(west, east, copied)
            await regions.stop_link(link)
            assert await west.values(T) == [old + copied]
            await write_and_release(east, east, lost)
            await failover(west.client, config.name)
            await write_and_release(west, west, new)
            await regions.operate(failback, config)
            await regions.run_link(config.reversed())
            assert await east.values(T) == await west.values(T) == [old + copied + new]
            assert await east.values(f"{T}.diverged") == [lost]
            assert not east.cluster.failures and not west.cluster.failures

    with shortened():
        run_simulation(0, story, max_time_s=600)
