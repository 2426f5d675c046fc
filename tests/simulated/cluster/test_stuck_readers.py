"""A reader that cannot get at its records is not idle: it waits for a failover, and otherwise raises."""

import asyncio

import pytest

from streamkeep import Consumer
from streamkeep.errors import CorruptLogError, TimedOutError
from tests.simulated.cluster.test_mending import RECORDS, T, play
from tests.trials.replication.status import partition_of

IDLE_MS = 500
each_way = pytest.mark.parametrize("way", ["records", "next_batches"])


async def read_until_idle(consumer, way, into):
    if way == "records":
        async for record in consumer:
            into.append(record.offset)
    else:
        while batches := await consumer.next_batches():
            into += [offset for batch in batches for offset in batch.offsets]


async def fill_one_replica(scene):
    await scene.admin.create_topic(T, partitions=1, replication_factor=1, settings={"segment_bytes": "16384"})
    await scene.write(range(RECORDS))
    return (await partition_of(scene.admin, T)).leader


@each_way
@pytest.mark.parametrize("segment", [0, 2])
@pytest.mark.parametrize("group", ["", "g"])
def test_a_hole_is_no_end(way, segment, group):
    async def story(scene):
        broker = await fill_one_replica(scene)
        hole, offsets = int(scene.segments(broker)[segment].stem), []
        await scene.stop()
        scene.harm(broker, segment, "emptied")
        await scene.start()
        await asyncio.sleep(20)
        async with Consumer(scene.client, group=group, idle_timeout_ms=IDLE_MS) as consumer:
            await (consumer.subscribe(T) if group else consumer.assign([(T, 0)]))
            with pytest.raises(CorruptLogError):
                await read_until_idle(consumer, way, offsets)
        assert offsets == list(range(hole))

    play(story)


@each_way
@pytest.mark.parametrize("has_begun", [False, True])
def test_a_partition_without_a_leader_is_no_end_and_is_read_once_it_has_one(way, has_begun):
    async def story(scene):
        broker, offsets = await fill_one_replica(scene), []
        async with Consumer(scene.client, idle_timeout_ms=IDLE_MS, fetch_buffer_bytes=16384) as consumer:
            if has_begun:
                await consumer.assign([(T, 0)])
                offsets.append((await anext(consumer)).offset)
            scene.cluster.brokers[broker].kill()
            if not has_begun:
                await consumer.assign([(T, 0)])
            with pytest.raises(TimedOutError, match=f"{T}-0"):
                await read_until_idle(consumer, way, offsets)
            await scene.cluster.start_broker(broker)
            await read_until_idle(consumer, way, offsets)
        assert offsets == list(range(RECORDS))

    play(story)


@each_way
def test_a_failover_that_outlasts_the_idle_timeout_neither_ends_a_read_nor_raises(way):
    async def story(scene):
        await scene.fill()
        leader = (await partition_of(scene.admin, T)).leader
        async with Consumer(scene.client, idle_timeout_ms=50, fetch_buffer_bytes=16384) as consumer:
            await consumer.assign([(T, 0)])
            offsets = [(await anext(consumer)).offset]
            scene.cluster.brokers[leader].cut_power()
            await read_until_idle(consumer, way, offsets)
        assert offsets == list(range(RECORDS))

    play(story)


@pytest.mark.parametrize("is_paused", [False, True])
def test_an_outage_does_not_disturb_a_reader_that_has_caught_up_or_paused(is_paused):
    async def story(scene):
        broker = await fill_one_replica(scene)
        async with Consumer(scene.client, idle_timeout_ms=IDLE_MS, fetch_buffer_bytes=16384) as consumer:
            await consumer.assign([(T, 0)])
            if is_paused:
                consumer.pause((T, 0))
            await read_until_idle(consumer, "records", [])
            scene.cluster.brokers[broker].kill()
            await asyncio.sleep(30)
            assert await consumer.next_batches() == []

    play(story)
