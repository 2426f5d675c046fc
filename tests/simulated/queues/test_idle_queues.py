"""Queues without workers share their fetch streams and do almost nothing, but miss no job and no failure."""

import asyncio

import pytest

from streamkeep_broker.groups.queues import hosted, leader_streams
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.streaming.limits import CLIENT_HEARTBEAT_S
from tests.simulated.queues.test_active_jobs import reported, work_briefly
from tests.simulated.queues.world import numbered, on_cluster


def fetch_streams(world):
    lines = (line for each in world.cluster.metrics.values() for line in each.render().splitlines())
    return sum(float(line.split()[-1]) for line in lines if line.startswith(b"streamkeep_fetch_streams"))


async def create_queues(world, count, topic="t"):
    for number in range(count):
        await world.admin.create_queue(f"{topic}{number}", topic)
    await asyncio.sleep(3)


async def seconds_until_reported(world, values, queue="q"):
    began_s = world.now_s()
    await world.until(lambda: reported(world, queue=queue) == values)
    return world.now_s() - began_s


@pytest.mark.parametrize(("limit", "streams"), [(leader_streams.MAX_SUBSCRIPTIONS, 1), (25, 3)])
def test_idle_queues_fill_one_stream_before_they_open_another(monkeypatch, limit, streams):
    monkeypatch.setattr(leader_streams, "MAX_SUBSCRIPTIONS", limit)

    async def story(world):
        await create_queues(world, 30)
        assert fetch_streams(world) == streams
        await world.send([b"job"])
        for number in (0, 29):
            assert await seconds_until_reported(world, [1], f"t{number}") < 0.1
        await world.admin.delete_groups([f"t{number}" for number in range(30)])
        await world.until(lambda: not fetch_streams(world))

    on_cluster(story, partitions=2)


def test_a_queue_has_a_stream_of_its_own_only_while_it_has_workers_and_is_always_reported():
    async def story(world):
        await create_queues(world, 3)
        async with world.consumer() as queue:
            await world.send([b"job"])
            await (await queue.take(1)).ack()
            await world.until(lambda: reported(world) == [0] and fetch_streams(world) == 2)
        await world.until(lambda: reported(world) != [0] or fetch_streams(world) == 1)
        assert reported(world) == [0]
        await world.send([b"next"])
        assert await work_briefly(world) == [b"next"]

    on_cluster(story)


def test_an_idle_queue_rests_but_counts_jobs_and_commits_offsets_at_once(monkeypatch):
    flushes, flush = [], hosted.HostedQueue.flush
    monkeypatch.setattr(hosted.HostedQueue, "flush", lambda queue: flushes.append(flush(queue)))

    async def story(world):
        await world.admin.create_queue("q", "t")
        await asyncio.sleep(3)
        flushes.clear()
        await asyncio.sleep(3 * hosted.REST_S)
        assert len(flushes) <= 3
        await world.send(numbered(2))
        assert await seconds_until_reported(world, [2]) < 0.1
        await world.send(numbered(2))
        assert await seconds_until_reported(world, [4]) < CLIENT_HEARTBEAT_S + 0.1
        await world.admin.delete_records({("t", 0): 3})
        await asyncio.sleep(3)
        committed = (await world.admin.list_group_offsets(["q"])).values_or_raise()["q"]
        assert [each.offset for each in committed.values()] == [3]

    on_cluster(story)


def test_a_busy_neighbour_does_not_delay_the_count_of_an_idle_queue():
    async def story(world):
        await world.admin.create_topic("u", partitions=12)
        await create_queues(world, 1, "u")
        await world.admin.create_queue("q", "t")
        await world.send([b"first"])
        for number in range(12):
            await asyncio.sleep(1 + number * CLIENT_HEARTBEAT_S / 12)
            await world.send([b"job"])
            waiting = asyncio.create_task(seconds_until_reported(world, [2 + number]))
            await asyncio.sleep(CLIENT_HEARTBEAT_S / 2)
            await (await world.producer.send("u", b"job", partition=number))
            assert await waiting < CLIENT_HEARTBEAT_S + 0.1

    on_cluster(story)


def test_a_partition_whose_reads_hang_stops_holding_up_the_other_queues(monkeypatch):
    read = Partition.read

    async def read_or_hang(partition, *arguments, **options):
        if partition.name == "stuck-0":
            await asyncio.Event().wait()
        return await read(partition, *arguments, **options)

    async def story(world):
        await world.admin.create_topic("stuck", partitions=1)
        await create_queues(world, 1, "stuck")
        await create_queues(world, 5)
        monkeypatch.setattr(Partition, "read", read_or_hang)
        await (await world.producer.send("stuck", b"job"))
        await world.send([b"job"])
        assert await seconds_until_reported(world, [1], "t0") < leader_streams.DEAD_S + 0.5
        assert reported(world, queue="stuck0") == []
        await asyncio.sleep(hosted.REST_S + 1)
        for count in range(2, 10):
            await world.send([b"job"])
            assert await seconds_until_reported(world, [count], "t0") < CLIENT_HEARTBEAT_S + 0.1
        assert fetch_streams(world) <= 3, "the other queues share a stream again"

    on_cluster(story)


def test_a_suspended_leader_is_noticed_and_holds_up_no_other_leader():
    async def story(world):
        await world.admin.create_topic("u", partitions=3, replication_factor=1)
        await world.admin.create_queue("q", "u")
        await seconds_until_reported(world, [0])
        host, partitions = await world.host(), (await world.admin.describe_topic("u")).partitions
        stuck, healthy = (each for each in partitions if each.leader != host)
        process = world.cluster.brokers[stuck.leader].machine.process
        process.pause()
        assert await seconds_until_reported(world, []) < leader_streams.DEAD_S + 0.1
        await (await world.producer.send("u", b"job", partition=healthy.partition))
        assert await seconds_until_reported(world, [1]) < 0.1
        process.resume()
        await world.described(lambda info: not info.problems)

    on_cluster(story, nodes=3)
