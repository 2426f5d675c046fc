"""Periodic jobs continue in another cluster where their queue's topic ends."""

from streamkeep import QueueConsumer
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.mirror_operations.scenes import fail_over, said
from tests.simulated.queues.test_periodic_jobs import assert_each_once, every
from tests.simulator.backups.world import with_a_bucket

APART = "schedules-apart q.schedules q"


async def ticks_in(region):
    ticks = []
    async with QueueConsumer(region.client, "jobs", queue="q", schedules=[every(2)]) as queue:
        while len(ticks) < 3:
            jobs = await queue.take()
            ticks += [each.tick for each in jobs]
            await jobs.ack()
    return ticks


async def begin(world):
    await world.create_topic("jobs", partitions=1)
    return await ticks_in(world.east)


async def move(world, operation):
    before = await begin(world)
    await world.run_link(config := world.config("*"))
    await world.sleep(5)
    await world.operate(operation, config)
    return before + await ticks_in(world.west)


@with_a_bucket
async def test_a_switchover_neither_repeats_nor_skips_a_tick(world):
    assert_each_once(await move(world, switchover), 2)


@with_a_bucket
async def test_a_failover_neither_repeats_nor_skips_a_copied_tick(world):
    assert_each_once(await move(world, fail_over), 2)


@with_a_bucket
async def test_a_restore_continues_the_schedule_and_warns_if_it_takes_only_one_of_the_topics(world):
    before = await begin(world)
    assert (await world.back_up()).warnings == []
    for topic in ("jobs", "q.schedules"):
        assert APART in said(await world.restore(topics=[topic], dry_run=True))
    await world.restore()
    assert_each_once(before + await ticks_in(world.west), 2)


@with_a_bucket
async def test_a_link_warns_if_it_leaves_the_schedules_out(world):
    await begin(world)
    await world.run_link(config := world.config("jobs"))
    assert APART in said(await world.operate(drill, config, dry_run=True))
