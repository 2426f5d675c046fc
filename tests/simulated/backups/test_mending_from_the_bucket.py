"""The bucket is one more copy: a hole that all replicas share is filled from there."""

import asyncio

import pytest

from tests.simulated.backups.test_holes import play
from tests.simulated.cluster.test_mending import RECORDS, T
from tests.trials.replication.status import all_in_sync, topic_when


async def lose_everywhere(world, scene, segment, how, **settings):
    """Leave the brokers stopped."""
    replicas = len(scene.cluster.brokers)
    settings = {"segment_bytes": "16384", "tier": "on", **settings}
    await scene.admin.create_topic(T, partitions=1, replication_factor=replicas, settings=settings)
    await scene.write(range(RECORDS))
    await world.back_up()
    await scene.stop()
    for broker in scene.cluster.brokers:
        scene.harm(broker, segment, how)


async def start(scene):
    await asyncio.gather(*map(scene.cluster.launch_broker, scene.cluster.brokers))


async def is_whole_without_the_bucket(world, scene):
    await asyncio.sleep(30)
    await topic_when(scene.admin, T, all_in_sync)
    world.bucket.is_down = True
    await scene.is_whole()


@pytest.mark.parametrize(
    ("brokers", "segment", "how", "policy"),
    [
        (3, 2, "emptied", "delete"),
        (3, 0, "removed", "delete"),
        (3, 2, "cut", "compact"),
        (1, 0, "removed", "delete"),
    ],
)
def test_a_hole_in_every_replica_is_filled_from_the_bucket(brokers, segment, how, policy):
    async def story(world, scene):
        await lose_everywhere(world, scene, segment, how, cleanup_policy=policy)
        await start(scene)
        await is_whole_without_the_bucket(world, scene)

    play(story, brokers=brokers)


def test_records_do_not_count_as_lost_while_their_bucket_is_away():
    async def story(world, scene):
        await lose_everywhere(world, scene, 2, "emptied", cleanup_policy="compact")
        world.bucket.is_down, before = True, scene.files()
        await start(scene)
        await scene.meet_all_holes()
        assert "keep all files" in await scene.advice()
        assert scene.files() == before
        world.bucket.heal()
        await is_whole_without_the_bucket(world, scene)

    play(story, brokers=3)


def test_a_damaged_object_fills_no_hole():
    async def story(world, scene):
        await lose_everywhere(world, scene, 2, "emptied", cleanup_policy="compact")
        name, before = scene.segments(1)[2].stem, scene.files()
        for each in await world.bucket.list_objects():
            if f"/{name}-" in each.name:
                world.bucket.flip_bit(each.name, 500)
        await start(scene)
        await scene.meet_all_holes()
        assert "restore them" in await scene.advice()
        assert scene.files() == before

    play(story, brokers=3)
