"""What producers can rely on: what is acknowledged, when, and in which order."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest import mock

from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.services import produce
from streamkeep_broker.services.budget import MAX_DELAY_S, MIN_WINDOW
from streamkeep_broker.streaming import turns
from streamkeep_common.access.throttling import Throttling
from streamkeep_common.image import ClusterImage
from streamkeep_common.records import Codec
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.broker_pb2 import PartitionBatch, ProduceRequest
from streamkeep_proto.v1.records_pb2 import RecordBatch
from tests.support.broker.clients import item, make_batch
from tests.support.clock import ManualClock
from tests.unit.broker.world import OTHER_TOPIC, TOPIC, OneBroker, simulated


@simulated
async def test_a_batch_is_acknowledged_with_its_offset_and_time(world: OneBroker) -> None:
    await world.start()
    producer = world.producer()
    (first,) = await producer.produce(item(TOPIC, make_batch([b"a", b"b"])))
    (second,) = await producer.produce(item(TOPIC, make_batch([b"c"], sequence=2)))
    assert (first.base_offset, second.base_offset) == (0, 2)
    assert first.append_time_ms > 0
    assert not first.HasField("error")


@simulated
async def test_what_is_acknowledged_is_on_the_disk(world: OneBroker) -> None:
    await world.start()
    await world.producer().produce(item(TOPIC, make_batch([b"a"])))
    world.cut_power()
    await world.start_broker()
    await world.hosted(1)
    fetcher = world.fetcher()
    await fetcher.start(TOPIC)
    assert await fetcher.until_values(1) == [b"a"]


@simulated
async def test_with_durability_os_nobody_waits_for_the_disk(world: OneBroker) -> None:
    await world.start(durability="os")
    world.machine.workers.stall()
    (result,) = await world.producer().produce(item(TOPIC, make_batch([b"a"])))
    assert result.base_offset == 0


@simulated
async def test_with_durability_fsync_nothing_is_acknowledged_before_the_flush(world: OneBroker) -> None:
    await world.start(broker={"disk_stall_ms": "60000"})
    producer = world.producer()
    world.machine.workers.stall()
    await producer.send(item(TOPIC, make_batch([b"a"])))
    for _ in range(3):
        await producer.receive()
    assert producer.results == []
    world.machine.workers.resume()
    (result,) = await producer.until(1)
    assert result.base_offset == 0


@simulated
async def test_a_request_carries_several_partitions_and_each_has_its_own_outcome(world: OneBroker) -> None:
    await world.start(partitions=3)
    results = await world.producer().produce(
        item(TOPIC, make_batch([b"a"]), partition=2),
        item(OTHER_TOPIC, make_batch([b"a"])),
        item(TOPIC, make_batch([b"a"]), partition=7),
        item(b"short", make_batch([b"a"])),
        item(TOPIC, None, partition=1),
        item(TOPIC, make_batch([b"a", b"b"]), partition=0),
    )
    outcomes = {(result.topic_id, result.partition): result.error.code for result in results}
    assert outcomes == {
        (TOPIC, 2): errors_pb2.NONE,
        (OTHER_TOPIC, 0): errors_pb2.UNKNOWN_TOPIC,
        (TOPIC, 7): errors_pb2.UNKNOWN_PARTITION,
        (b"short", 0): errors_pb2.INVALID_REQUEST,
        (TOPIC, 1): errors_pb2.INVALID_REQUEST,
        (TOPIC, 0): errors_pb2.NONE,
    }


@simulated
async def test_answers_of_one_partition_come_in_the_order_of_its_batches(world: OneBroker) -> None:
    await world.start(partitions=2)
    producer = world.producer()
    first = make_batch([b"0"])
    sent = [await producer.send(item(TOPIC, first))]
    for number in range(1, 20):
        batch = first if number % 3 == 0 else make_batch([b"x"], sequence=100 if number % 5 == 0 else number)
        sent.append(await producer.send(item(TOPIC, batch)))
    await producer.until(20)
    assert [result.request_id for result in producer.results] == sent


@simulated
async def test_a_partition_that_waits_holds_up_no_other(world: OneBroker) -> None:
    await world.start(broker={"disk_stall_ms": "60000"})
    other = b"in-memory-topic!"
    world.create_topic(other, "quick", durability="os")
    await world.hosted(2)
    producer = world.producer()
    world.machine.workers.stall()
    slow = await producer.send(item(TOPIC, make_batch([b"a"])))
    quick = await producer.send(item(other, make_batch([b"a"])))
    await producer.until(1)
    assert [result.request_id for result in producer.results] == [quick]
    world.machine.workers.resume()
    await producer.until(2)
    assert producer.results[1].request_id == slow


@simulated
async def test_others_get_a_turn_between_batches_that_take_long(world: OneBroker) -> None:
    with mock.patch.object(turns, "TURN_S", 0.0):
        await world.start(partitions=5)
    producer = world.producer()
    loop = world.simulation.loop
    appended_at: list[int] = []
    append = Partition.append

    def note_the_step(*arguments: Any, **options: Any) -> None:
        appended_at.append(loop.steps)
        append(*arguments, **options)

    batches = [item(TOPIC, make_batch([b"x"], codec=Codec.ZSTD), partition=number) for number in range(5)]
    with mock.patch.object(Partition, "append", note_the_step):
        results = await producer.produce(*batches)
    assert [result.error.code for result in results] == [errors_pb2.NONE] * 5
    assert len(set(appended_at)) == 5


@simulated
async def test_an_idle_stream_says_something_every_half_second(world: OneBroker) -> None:
    await world.start()
    producer = world.producer()
    for _ in range(5):
        before = world.client.clock.monotonic()
        await producer.receive()
        assert world.client.clock.monotonic() - before <= 0.5
    assert producer.results == []


@simulated
async def test_a_half_closed_stream_ends_when_everything_is_answered(world: OneBroker) -> None:
    await world.start()
    producer = world.producer()
    for number in range(5):
        await producer.send(item(TOPIC, make_batch([b"a"], sequence=number)))
    await producer.stream.half_close()
    while await producer.receive():
        pass
    assert [result.base_offset for result in producer.results] == [0, 1, 2, 3, 4]


@simulated
async def test_a_clock_that_goes_back_disturbs_nobody(world: OneBroker) -> None:
    await world.start()
    producer = world.producer()
    await producer.produce(item(TOPIC, make_batch([b"a"])))
    world.machine.clock.jump(-3_600_000)
    (result,) = await producer.produce(item(TOPIC, make_batch([b"b"], sequence=1)))
    assert result.base_offset == 1
    (duplicate,) = await producer.produce(item(TOPIC, make_batch([b"a"])))
    assert duplicate.base_offset == 0


def service_on(clock: ManualClock) -> produce.ProduceService:
    return produce.ProduceService(
        partitions=mock.Mock(),
        budget=mock.Mock(),
        clock=clock,
        turns=turns.Turns(clock),
        unconfirmed=lambda: False,
        flush_delay_s=lambda: 0.0,
        observer=mock.Mock(),
        hosts=mock.Mock(),
        access=mock.Mock(throttling=Throttling(ClusterImage, clock, mock.Mock())),
    )


async def test_other_tasks_wait_for_one_turn_however_many_streams_append() -> None:
    clock, appended = ManualClock(), []
    service = service_on(clock)

    def append(stream: int) -> None:
        clock.now_s += 0.004
        appended.append(stream)

    async def keep_appending(stream: int) -> None:
        for _ in range(9):
            await service.in_turn(lambda: append(stream), queues=False)

    streams = asyncio.gather(*map(keep_appending, range(20)))
    while not streams.done():
        began_s = clock.now_s
        await asyncio.sleep(0)
        assert clock.now_s - began_s < turns.TURN_S + 0.004
    assert set(appended[:60]) == set(range(20)), "every stream has a turn before any has its second"


async def test_a_stream_whose_batches_queue_is_not_read_until_its_window_has_room() -> None:
    clock = ManualClock()
    service = service_on(clock)
    stream = produce.ProduceStream(service, mock.Mock())
    stream._window.unanswered = MIN_WINDOW + 2

    def answer(after_s: float) -> None:
        request = produce.ArrivedRequest(ProduceRequest(), clock.now_s - after_s)
        stream.answer(produce.PendingResult(stream, request, PartitionBatch(), 0))
        stream._take_answers()

    assert stream._take(ProduceRequest()) is None
    answer(2 * MAX_DELAY_S)
    reading = asyncio.ensure_future(stream._take(ProduceRequest()))
    for _ in range(5):
        await asyncio.sleep(0)
    assert service.is_delaying and not reading.done()
    answer(0.0)
    await reading
    assert not service.is_delaying


async def test_small_compressed_batches_do_not_wait_behind_those_that_take_long() -> None:
    clock, awake = ManualClock(), asyncio.Event()
    clock.sleep = lambda _seconds: awake.wait()  # type: ignore[method-assign]
    service = service_on(clock)
    request = ProduceRequest(
        batches=[PartitionBatch(batch=RecordBatch(attributes=Codec.ZSTD, record_count=1))]
    )

    def stream(takes_s: float) -> produce.ProduceStream:
        def append(*_arguments: object) -> None:
            clock.now_s += takes_s

        made = produce.ProduceStream(service, mock.Mock())
        made._append = append  # type: ignore[method-assign]
        return made

    quick, slow = stream(0.0), stream(1.0)
    for _ in range(produce.QUICK_APPENDS):
        await quick._take(request)
    waiting = asyncio.ensure_future(slow._take(request))
    await asyncio.sleep(0)
    assert not waiting.done()
    await quick._take(request)
    awake.set()
    await waiting
