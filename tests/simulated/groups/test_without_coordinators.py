"""Running clients keep their hosts while no coordinator answers."""

import asyncio

import pytest

from streamkeep import Consumer, Producer
from tests.simulated.queues.world import on_cluster


async def commit(consumer):
    async for _ in consumer:
        yield await consumer.commit()


async def assigned(world):
    async with Consumer(world.client, group="g") as consumer:
        await consumer.assign([("t", 0)])
        async for each in commit(consumer):
            yield each


async def member(world):
    async with Consumer(world.client, group="g") as consumer:
        await consumer.subscribe("t")
        async for each in commit(consumer):
            yield each


async def worker(world):
    async with world.consumer() as queue:
        while True:
            yield await (await queue.take(1)).ack()


async def transactions(world):
    async with Producer(world.client, transactional_id="id") as producer:
        while True:
            async with producer.transaction() as transaction:
                await transaction.send_and_wait("t", b"x")
                yield


@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("program", [assigned, member, worker, transactions])
def test_a_client_returns_to_its_host_after_a_pause(program, fault):
    async def story(world):
        await world.send([b"x"] * 100)
        steps = program(world)
        await anext(steps)
        coordinator, broker = world.cluster.coordinators[1], world.cluster.brokers[1].machine.process
        (coordinator.kill if fault == "kill" else coordinator.machine.process.pause)()
        broker.pause()
        asyncio.get_running_loop().call_later(4, broker.resume)
        async with asyncio.timeout(10):
            for _ in range(50):
                await anext(steps)
        await steps.aclose()

    on_cluster(story)
