"""A topic id contains a metadata index, which may lie beyond the end of a recovered or rebuilt log."""

import asyncio
from pathlib import Path
from random import Random

import pytest

from streamkeep import Admin, Consumer, Producer
from streamkeep_broker.log.directories.inventory import take_inventory
from streamkeep_coordinator.metadata.rebuild import rebuild
from streamkeep_coordinator.storage.force import recover_by_force
from streamkeep_coordinator.storage.rebuilt import write_rebuilt
from tests.simulated.queues.world import World, on_cluster
from tests.simulator.recovery.copies import restore, take_copy
from tests.simulator.whole_cluster import DATA


async def create_late(world, topic):
    """Create a topic at an index that a shorter log does not reach soon."""
    for number in range(50):
        await world.admin.create_topic(f"filler-{number}", partitions=1)
        await world.admin.delete_topic(f"filler-{number}")
    await world.admin.create_topic(topic, partitions=1)


def rebuilt(cluster, _copy):
    host = cluster.coordinators[1]
    restore(host, {})
    found = rebuild([take_inventory(cluster.brokers[1].disk, Path(DATA))])
    where = {"cluster_id": found.cluster_id, "cluster_epoch": found.cluster_epoch, "coordinator_id": 1}
    write_rebuilt(
        host.disk, Path(DATA), Random(1), found.records(), **where, address=f"{host.name}:7101", now_ms=1
    )


def recovered(cluster, copy):
    restore(cluster.coordinators[1], copy)
    recover_by_force(cluster.coordinators[1].disk, Path(DATA), Random(1), now_ms=1)


async def lose_metadata(cluster, repair, copy=None):
    cluster.brokers[1].kill()
    cluster.coordinators[1].kill()
    repair(cluster, copy)
    await cluster.start()
    await asyncio.sleep(10)


def test_a_group_that_starts_at_the_end_does_not_take_a_rebuilt_topic_for_a_new_one():
    async def story(world):
        await create_late(world, "late")
        await (await world.producer.send("late", b"old"))
        await lose_metadata(world.cluster, rebuilt)
        async with world.cluster.client() as client, Consumer(client, group="g", start="latest") as consumer:
            await consumer.subscribe(["late"])
            first = asyncio.ensure_future(anext(aiter(consumer)))
            await asyncio.sleep(20)
            async with Producer(client) as producer:
                await (await producer.send("late", b"new"))
            assert (await first).value == b"new"

    on_cluster(story)


@pytest.mark.parametrize("repair", [rebuilt, recovered])
def test_a_queue_follows_a_topic_that_is_created_again_after_the_metadata_was_lost(repair):
    async def story(world):
        async with world.consumer():  # creates the internal topic
            pass
        await world.admin.delete_topic("t")
        copy = take_copy(world.cluster.coordinators[1])
        await create_late(world, "t")
        await world.send([b"before"])
        async with world.consumer() as queue:
            await (await queue.take())[0].ack()
        await lose_metadata(world.cluster, repair, copy)
        async with world.cluster.client() as client, Admin(client) as admin, Producer(client) as producer:
            world = World(world.cluster, client, admin, producer)
            if repair is rebuilt:
                await admin.delete_topic("t")
            await admin.create_topic("t", partitions=1)
            await world.send([b"after"])
            async with asyncio.timeout(60), world.consumer() as queue:
                assert [job.value for job in await queue.take()] == [b"after"]

    on_cluster(story)
