"""Dead-letter topics that have a retention."""

import asyncio

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.retention.readers import Policy
from streamctl.reports.retention.survey import _of_queue, retention_notices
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


def test_health_warns_before_a_default_of_the_cluster_deletes_letters():
    async def story(world):
        await world.admin.alter_topic_defaults(set={"retention_ms": "100s"})
        await world.admin.create_topic("failed", partitions=1)
        await world.send(numbered(1))
        async with world.consumer(dead_letters="failed") as queue:
            await (await queue.take()).reject()
        await asyncio.sleep(60)
        cluster, topic = (
            Cluster(world.client, world.admin, pytest.fail),
            await world.admin.describe_topic("failed"),
        )
        (found,) = await retention_notices(cluster, [topic], timeout_s=30)
        assert "topic alter failed --set retain_for=q" in str(found)

    on_cluster(story)
