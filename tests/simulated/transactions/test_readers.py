"""What consumers get of committed, aborted and open transactions."""

import asyncio

import pytest

from streamkeep import Consumer, TopicPartition
from tests.simulator.transactions.stage import commit_one, staged

OUT = TopicPartition("out", 0)


async def begin_with(producer, *values):
    transaction = await producer.begin_transaction()
    for value in values:
        await (await transaction.send("out", value, partition=0))
    return transaction


@staged()
async def test_ends_latest_lag_and_times_follow_the_isolation(stage):
    producer = await stage.producer()
    await commit_one(producer, b"committed")
    await stage.sleep(1)
    later_ms = stage.client.clock.now_ms()
    await begin_with(producer, b"open")
    for isolation, end, by_time in (("read_committed", 2, None), ("read_uncommitted", 3, 2)):
        consumer = await stage.consumer(isolation=isolation)
        assert await consumer.end_offsets([OUT]) == {OUT: end}
        assert await consumer.offsets_for_times({OUT: later_ms}) == {OUT: by_time}
        await consumer.assign([OUT])
        await anext(consumer)
        assert (consumer.lag(OUT), consumer.high_watermark(OUT)) == (end - 2, 3)
        await consumer.seek(OUT, "latest")
        assert consumer.position(OUT) == end


@staged()
async def test_a_reader_gets_through_more_aborted_bytes_than_its_buffer_holds(stage):
    producer = await stage.producer()
    await (await begin_with(producer, *[b"x" * 1_000] * 20)).abort()
    await commit_one(producer, b"committed")
    async with asyncio.timeout(10):
        assert await stage.read(fetch_buffer_bytes=2_000) == [b"committed"]


@staged(brokers=3)
async def test_a_reader_that_starts_within_an_aborted_transaction_gets_none_of_it_from_any_replica(stage):
    producer = await stage.producer()
    transaction = await begin_with(producer, b"a", b"b", b"c")
    consumers = [await stage.consumer(rack=f"rack-{number}") for number in (1, 2, 3)]
    for consumer in consumers:
        await consumer.assign({OUT: 1})
    await stage.sleep(1)
    await transaction.abort()
    await commit_one(producer, b"committed")
    assert [(await anext(each)).value for each in consumers] == [b"committed"] * 3


def test_an_unknown_isolation_is_refused():
    with pytest.raises(ValueError, match="read_committed or read_uncommitted"):
        Consumer("localhost:1", isolation="read-committed")
