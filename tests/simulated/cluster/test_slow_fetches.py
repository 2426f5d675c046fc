"""Every client of the Fetch stream waits for a partition whose data is slow, while its broker is alive."""

import asyncio
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from streamkeep import Consumer, QueueConsumer
from streamkeep_broker.services.fetch_session import FetchSession, Subscription
from streamkeep_common.tasks import cancel_and_wait
from tests.simulator.regions import play
from tests.support.waiting import eventually


@contextmanager
def slow_partition(regions, topic_id, wait_s):
    """Send the east's partition t-0 one batch every `wait_s`. Yields the subscriptions to it."""
    started, clock, rightly = [], regions.east.client.clock, FetchSession.start
    began_s, is_ready = clock.monotonic(), Subscription.ready.fget

    def start(session, number, source, **options):
        subscription = rightly(session, number, source, **options)
        if source.partition.log.key == (topic_id, 0):
            started.append(subscription)
            loop = asyncio.get_running_loop()
            for at in (1, 2):
                loop.call_later(max(0, began_s + at * wait_s + 0.1 - clock.monotonic()), source.moved)
        return subscription

    def ready(subscription):
        if subscription in started:
            arrived = int((clock.monotonic() - began_s) / wait_s)
            subscription.source.end_offset = min(subscription.source.end_offset, arrived)
        return is_ready(subscription)

    with patch.object(FetchSession, "start", start), patch.object(Subscription, "ready", property(ready)):
        yield started


async def consume(regions, found):
    async with Consumer(regions.east.client) as consumer:
        await consumer.assign({("t", 0): "earliest", ("t", 1): "earliest"})
        async for record in consumer:
            found.append(record.value)


async def work(regions, found):
    async with QueueConsumer(regions.east.client, "t", queue="q") as queue:
        while True:
            for job in await queue.take(1):
                found.append(job.value)
                await job.ack()


async def mirror(regions, found):
    regions.start_link(regions.config("t"))
    await regions.sleep(3)
    async with Consumer(regions.west.client) as consumer:
        await consumer.assign({("t", 0): "earliest", ("t", 1): "earliest"})
        async for record in consumer:
            found.append(record.value)


@pytest.mark.parametrize(("read", "wait_s"), [(consume, 60), (work, 60), (mirror, 60), (consume, 12)])
def test_a_slow_partition_is_waited_for_without_subscribing_again_or_delaying_others(read, wait_s):
    async def story(regions):
        east, found = regions.east, []
        await east.admin.create_topic("t", partitions=2)
        slow = [b"a", b"b"][: 60 // wait_s]
        for value in slow:
            await east.write("t", [value])
        await east.write("t", [b"fast"], partition=1)
        topic_id = (await east.admin.describe_topic("t")).topic_id
        with slow_partition(regions, topic_id, wait_s) as subscriptions:
            reading = asyncio.create_task(read(regions, found))
            await regions.sleep(8)
            assert found == [b"fast"]
            before = list(subscriptions)

            async def has_everything():
                assert found == [b"fast", *slow]

            await eventually(has_everything, 70)
            assert subscriptions == before
            await cancel_and_wait(reading)

    play(story)
