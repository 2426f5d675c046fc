"""A dead-letter topic whose `retain_for` names its queues."""

import asyncio

import pytest

from streamctl.reports.retention.readers import Policy
from streamctl.reports.retention.survey import _of_queue
from tests.simulated.queues.world import numbered, on_cluster


async def first_kept(world):
    await asyncio.sleep(15)
    return (await world.admin.list_offsets({("q.dead", 0): "earliest"}))["q.dead", 0].offset


@pytest.mark.parametrize("is_redriven", [False, True])
def test_letters_are_kept_until_they_are_finished_also_beside_a_queue_that_has_none(is_redriven):
    async def story(world):
        admin = world.admin
        await admin.create_topic("q.dead", partitions=1, settings={"retention_ms": "2s", "retain_for": "q,r"})
        await admin.create_queue("r", "t", dead_letters="q.dead")
        await world.send(numbered(3))
        async with world.consumer() as queue:
            await (await queue.take(3)).reject()
            assert await first_kept(world) == 0
            if is_redriven:
                await admin.redrive_queue("q")
                jobs = await queue.take(3)
                assert await first_kept(world) == 0
                await jobs.ack()
            else:
                await admin.discard_dead_letters("q")
        assert await first_kept(world) == 3
        info, policy = (
            await admin.describe_queue("q"),
            Policy.of(await admin.describe_topic("q.dead")),
        )
        assert not info.expired and [
            each.offsets for each in _of_queue(info, "queue", {"q.dead": policy})
        ] == [{0: 3}]
        assert list((await admin.list_group_offsets(["q"]))["q"]) == [("t", 0)]

    on_cluster(story, broker_settings={"retention_check_ms": "1000"})
