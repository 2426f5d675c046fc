"""A queue's rate and a handler's pause move to another cluster, or the command says that they do not."""

import pytest

from streamkeep import Producer, QueueConsumer
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.mirror_operations.scenes import fail_over
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.regions import in_two_regions


async def limit_and_pause(region):
    await region.admin.create_queue("q", "jobs", rate="10/s")
    async with Producer(region.client) as producer:
        await (await producer.send_many("jobs", [b"job"] * 5))
    async with QueueConsumer(region.client, "jobs", queue="q") as queue:
        await (await queue.take(1)).ack()
        await (await queue.take(1)).pause_queue("down", after_ms=600_000)


async def state_in(region):
    info = await region.admin.describe_queue("q")
    return info.acknowledged, info.pace.rate.jobs, info.pace.paused_for_ms > 0


async def move(regions, operation):
    for topic in ("jobs", "q.dead"):
        await regions.east.admin.create_topic(topic, partitions=1)
    await limit_and_pause(regions.east)
    await regions.run_link(config := regions.config("jobs", "q.dead"), topics=["jobs"])
    return [each.code for each in (await regions.operate(operation, config)).details]


@pytest.mark.parametrize("operation", [switchover, fail_over])
def test_the_pace_moves_to_a_mirror(operation):
    @in_two_regions
    async def story(regions):
        assert await move(regions, operation) == []
        assert await state_in(regions.west) == (1, 10, True)

    story()


@with_a_bucket
async def test_a_backup_has_the_pace(world):
    await world.create_topic("jobs", 1)
    await limit_and_pause(world.east)
    await world.back_up()
    await world.restore()
    assert await state_in(world.west) == (1, 10, True)
