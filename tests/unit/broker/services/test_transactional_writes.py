"""Transactions at a partition's leader, with a host whose answers the test controls."""

import asyncio

from streamkeep_broker.replication.own_appends import append_marker
from streamkeep_common.errors import TransactionAbortedError
from streamkeep_common.methods import DESCRIBE_PRODUCERS, LIST_OFFSETS
from streamkeep_proto.v1 import broker_pb2, errors_pb2
from tests.support.broker.clients import NOW_MS, Producer, item, make_batch
from tests.unit.broker.world import TOPIC, simulated


class Host:
    def __init__(self):
        self.calls = []
        self.is_slow = False
        self.error = None

    async def register(self, transactional_id, producer_id, producer_epoch, partitions):
        self.calls.append((producer_epoch, [number for _, number in partitions]))
        while self.is_slow:
            await asyncio.sleep(0.01)
        if self.error is not None:
            raise self.error


async def start(world):
    await world.start(partitions=2)
    host = world.broker._services.produce.hosts = Host()
    return host, Producer(world.channel(), "id"), world.broker.partitions.find(TOPIC, 0).log


def write(epoch=0, sequence=0, partition=0):
    return item(
        TOPIC,
        make_batch([b"v"], producer_epoch=epoch, sequence=sequence, transactional=True),
        partition=partition,
    )


async def mark(world, epoch, *, commit):
    async def on_broker():
        return await append_marker(
            world.broker.partitions.find(TOPIC, 0), 1, epoch, commit=commit, now_ms=NOW_MS
        )

    return await world.machine.spawn(on_broker())


async def code_of(producer, batch):
    return (await producer.produce(batch))[0].error.code


@simulated
async def test_first_writes_share_one_registration_and_later_batches_keep_their_order(world):
    host, producer, log = await start(world)
    host.is_slow = True
    await producer.send(write(), write(partition=1))
    await producer.send(write(sequence=1))
    (plain,) = await producer.produce(item(TOPIC, make_batch([b"other"], producer_id=2)))
    assert (plain.base_offset, log.log_end_offset) == (0, 1)
    host.is_slow = False
    await producer.produce(write(sequence=2))
    assert [each.base_offset for each in producer.results if each.partition == 0] == [0, 1, 2, 3]
    assert host.calls == [(0, [0, 1])]


@simulated
async def test_an_abort_that_overtakes_the_registration_fences_the_first_write(world):
    host, producer, log = await start(world)
    host.is_slow = True
    await producer.send(write())
    await world.until(lambda: host.calls)
    await mark(world, 1, commit=False)
    host.is_slow = False
    assert (await producer.until(1))[0].error.code == errors_pb2.PRODUCER_FENCED
    assert not log.transactions.open


@simulated
async def test_nothing_is_appended_without_a_registration(world):
    host, producer, log = await start(world)
    host.error = TransactionAbortedError("it timed out")
    assert await code_of(producer, write()) == errors_pb2.TRANSACTION_ABORTED
    assert await code_of(world.producer(), write()) == errors_pb2.INVALID_REQUEST
    assert log.log_end_offset == 0


@simulated
async def test_the_next_transaction_reuses_sequences_and_is_safe_from_a_repeated_marker(world):
    _, producer, log = await start(world)
    await producer.produce(write())
    await mark(world, 1, commit=False)
    assert await code_of(producer, write(epoch=1, sequence=1)) == errors_pb2.OUT_OF_ORDER_SEQUENCE
    assert (await producer.produce(write(epoch=1)))[0].base_offset == 2
    await mark(world, 1, commit=False)
    assert (log.last_stable_offset, log.log_end_offset) == (2, 3)


@simulated
async def test_a_hanging_transaction_never_becomes_part_of_a_later_one(world):
    _, producer, log = await start(world)
    await producer.produce(write())
    assert await code_of(producer, write(epoch=1)) == errors_pb2.CONCURRENT_TRANSACTIONS
    assert await code_of(producer, item(TOPIC, make_batch([b"v"], sequence=1))) == errors_pb2.INVALID_BATCH
    request = broker_pb2.DescribeProducersRequest(topic_id=TOPIC, open_transactions_only=True)
    (described,) = (await world.channel().call(DESCRIBE_PRODUCERS, request, timeout_s=5)).producers
    assert described.HasField("open_transaction") and described.producer_epoch == 0
    await mark(world, 2, commit=True)
    assert log.transactions.aborted.overlapping(0, 2) == [(1, 0, 1)]


@simulated
async def test_the_latest_offset_follows_the_isolation_and_released_consumers_can_reach_theirs(world):
    async def latest(isolation):
        asked = broker_pb2.ListOffsetsPartition(topic_id=TOPIC, position=broker_pb2.LATEST)
        request = broker_pb2.ListOffsetsRequest(partitions=[asked], isolation=isolation)
        return (await world.channel().call(LIST_OFFSETS, request, timeout_s=5)).offsets[0]

    levels = broker_pb2.READ_COMMITTED, broker_pb2.READ_UNCOMMITTED, broker_pb2.ISOLATION_UNSPECIFIED
    _, producer, _ = await start(world)
    await producer.produce(write())
    assert [(await latest(level)).offset for level in levels] == [0, 1, 1]
    await mark(world, 1, commit=True)
    await mark(world, 2, commit=False)
    assert [(await latest(level)).offset for level in levels] == [3, 3, 1]
    assert (await latest(7)).error.code == errors_pb2.INVALID_REQUEST


@simulated
async def test_a_repeated_marker_of_an_evicted_producer_succeeds_and_appends_nothing(world):
    _, producer, log = await start(world)
    await producer.produce(write())
    await mark(world, 1, commit=True)
    log.producers.evict(1)
    assert await mark(world, 1, commit=True) == -1
    assert log.log_end_offset == 2
