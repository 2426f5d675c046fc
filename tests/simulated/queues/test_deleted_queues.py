"""A supervisor that starts a worker of a deleted queue must not have every job run again."""

import asyncio

import pytest

from streamkeep.errors import UnknownGroupError
from streamkeep_broker.groups.queues import queues
from tests.simulated.queues.world import numbered, on_cluster


async def take_all(world):
    async with world.consumer() as queue:
        await (jobs := await queue.take()).ack()
        return jobs.offsets


async def finish_and_delete(world):
    await world.send(numbered(3))
    await take_all(world)
    await world.admin.delete_queue("q")


def remembered(world):
    brokers = [each.machine.component for each in world.cluster.brokers.values()]
    return [
        name
        for it in brokers
        for each in it._services.hosts.groups
        for name in each.store.groups.deleted_queues
    ]


def test_only_an_explicit_creation_brings_a_deleted_queue_back_also_under_another_host():
    async def story(world):
        await finish_and_delete(world)
        world.cluster.brokers[await world.host()].kill()
        await asyncio.sleep(10)
        with pytest.raises(UnknownGroupError, match="streamctl queue create q --topic t"):
            await take_all(world)
        assert await world.admin.list_groups() == []
        await world.admin.create_queue("q", "t")
        assert list(await take_all(world)) == [0, 1, 2]

    on_cluster(story, nodes=3)


def test_a_worker_creates_the_queue_on_a_new_topic():
    async def story(world):
        await finish_and_delete(world)
        await world.admin.delete_topic("t")
        await world.admin.create_topic("t", partitions=1)
        await world.send([b"new"])
        assert (list(await take_all(world)), remembered(world)) == ([0], [])

    on_cluster(story)


def test_a_deletion_is_forgotten_with_its_topic():
    async def story(world):
        await finish_and_delete(world)
        assert remembered(world) == ["q"]
        await world.admin.delete_topic("t")
        await world.until(lambda: not remembered(world), within_s=900)

    on_cluster(story)


def test_nothing_is_stored_that_a_broker_of_the_last_feature_level_could_not_read(monkeypatch):
    async def story(world):
        await finish_and_delete(world)
        assert remembered(world) == []

    monkeypatch.setattr(queues, "DELETED_QUEUES_FEATURE_LEVEL", 999)
    on_cluster(story)
