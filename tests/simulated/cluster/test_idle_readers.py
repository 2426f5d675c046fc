"""A reader that has all that it may read is idle, and one that must wait for the rest does not raise."""

import asyncio

import pytest

from streamkeep import Consumer, Producer, Quota, TopicPartition
from streamkeep.consumer.partition_reader import PartitionReader
from streamkeep_proto.v1.broker_pb2 import FetchedPartition
from tests.simulated.cluster.test_mending import T, play
from tests.simulated.cluster.test_stuck_readers import IDLE_MS, read_until_idle

PROMPTLY_S = 10
"""Far less than a stuck reader waits."""


async def offsets_until_idle(consumer):
    offsets = []
    async with asyncio.timeout(PROMPTLY_S):
        await read_until_idle(consumer, "next_batches", offsets)
    return offsets


def test_open_and_aborted_transactions_and_empty_partitions_end_a_read():
    async def story(scene):
        await scene.admin.create_topic(T, partitions=2)
        async with (
            Producer(scene.client, transactional_id="p") as producer,
            Consumer(scene.client, idle_timeout_ms=IDLE_MS) as consumer,
        ):
            await consumer.assign([(T, 0), (T, 1)])
            assert await offsets_until_idle(consumer) == []
            with pytest.raises(KeyError):
                async with producer.transaction():
                    await (await producer.send(T, b"aborted", partition=0))
                    assert await offsets_until_idle(consumer) == []
                    await consumer.seek((T, 0), 1)  # beyond the last stable offset
                    assert await offsets_until_idle(consumer) == []
                    raise KeyError
            await consumer.seek((T, 0), 0)
            assert await offsets_until_idle(consumer) == []
            await scene.admin.delete_records({(T, 0): 2})
            await consumer.assign([(T, 0)], start="earliest")
            assert await offsets_until_idle(consumer) == []

    play(story)


def test_members_whose_group_rebalances_are_idle_with_and_without_partitions():
    async def story(scene):
        await scene.admin.create_topic(T, partitions=1)
        await scene.write(range(3))
        async with Consumer(scene.client, group="g", idle_timeout_ms=IDLE_MS) as second:
            async with Consumer(scene.client, group="g", idle_timeout_ms=IDLE_MS) as first:
                await first.subscribe(T)
                assert await offsets_until_idle(first) == [0, 1, 2]
                await first.commit()
                await second.subscribe(T)
                assert await asyncio.gather(*map(offsets_until_idle, (first, second))) == [[], []]
            while not second.assignment():
                assert await offsets_until_idle(second) == []
            assert await offsets_until_idle(second) == []

    play(story)


def test_a_quota_that_outlasts_the_request_timeout_neither_ends_a_read_nor_raises():
    async def story(scene):
        await scene.admin.create_topic(T, partitions=1)
        await scene.write(range(5))
        await scene.admin.set_quota(Quota(client_id="*", fetch_bytes_per_s=100))
        async with Consumer(scene.client, idle_timeout_ms=IDLE_MS, request_timeout_ms=3_000) as consumer:
            await consumer.assign([(T, 0)])
            await read_until_idle(consumer, "records", offsets := [])
        assert offsets == list(range(5))

    play(story)


def test_the_stale_high_watermark_of_a_new_leader_is_no_end():
    reader = PartitionReader(TopicPartition(T, 0), b"id", 5, 1024)
    reader.receive(FetchedPartition(high_watermark=5, last_stable_offset=5, is_watermark_stale=True))
    assert reader.expects_records
    reader.receive(FetchedPartition(high_watermark=5, last_stable_offset=5))
    assert not reader.expects_records
