"""Only those jobs of a queue wait for the bucket that are nowhere else."""

import asyncio
from datetime import timedelta

import pytest

from streamctl.reports.workloads import of_queue
from streamkeep import Admin, Producer, Retry
from streamkeep_broker.groups.queues import frames, schedule
from tests.simulated.queues.test_redefinition import restart
from tests.simulated.queues.world import World, numbered
from tests.simulator.bucket import SimBucket
from tests.simulator.simulation import run_simulation
from tests.simulator.tiers.world import BROKER_SETTINGS, TIERED, shortened
from tests.simulator.whole_cluster import WholeCluster


async def outage(world, bucket, fault):
    async def handler(job):
        if job.value == b"retry" and job.delivery_count == 1:
            raise Retry(after_ms=500)
        done.append(job.value)

    done = []
    async with world.working(handler):
        await world.send(numbered(100), due=timedelta(seconds=40))
        await asyncio.sleep(20)
        assert (await world.admin.describe_tier(["t"])).partitions[0].local_start_offset == 100
        await world.admin.alter_topic_settings("t", unset=["local_retention_bytes"])
        intact, bucket.is_down = dict(bucket.objects), fault != "damage"
        if fault == "damage":
            bucket.objects.update({name: bytes(len(data)) for name, data in intact.items()})
        if fault == "new host":
            await restart(world)
        await asyncio.sleep(30)
        await world.send([b"now", b"retry", b"due"], due=[None, None, timedelta(seconds=2)])
        await world.until(lambda: len(done) == 3, within_s=5)
        info = await world.described(lambda info: info.awaiting_bucket == 100, within_s=10)
        assert "holds back 100 due jobs" in " ".join(each.problem for each in of_queue(info))
        bucket.objects.update(intact)
        bucket.heal()
        assert not list(of_queue(await world.drained()))
    assert sorted(done[3:]) == sorted(numbered(100))


@pytest.mark.parametrize(
    ("fault", "few_jobs"), [("down", 1_000), ("down", 0), ("new host", 0), ("damage", 0)]
)
def test_retries_and_due_jobs_on_disk_run_while_older_ones_wait_for_the_bucket(fault, few_jobs, monkeypatch):
    async def story(simulation):
        cluster = WholeCluster(simulation, broker_settings=BROKER_SETTINGS)
        bucket = SimBucket(simulation.rng("bucket"))
        cluster.broker_seams["open_bucket"] = bucket.open
        await cluster.start()
        async with cluster.client() as client, Admin(client) as admin, Producer(client) as producer:
            await admin.wait_for_brokers(1)
            await admin.enable_tier(bucket.url)
            await admin.create_topic("t", partitions=1, settings=TIERED)
            await outage(World(cluster, client, admin, producer), bucket, fault)
        assert not cluster.failures

    monkeypatch.setattr(schedule, "SIZES", schedule.Sizes(few_jobs=few_jobs, width=32, woken=16))
    monkeypatch.setattr(frames.FrameCache.__init__, "__defaults__", (1,))
    with shortened():
        run_simulation(1, story)
