"""What readers get from the rows of Kafka's producers: their limits, and damage."""

import asyncio

import pytest

from streamkeep import Consumer, Producer
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.services.batch_cache import BatchCache
from streamkeep_broker.services.conversions import Conversions
from streamkeep_broker.services.native_frames import NativeFrames
from streamkeep_common.errors import CorruptLogError
from streamkeep_common.kafka_rows import compiled
from streamkeep_common.records import FRAME_HEADER_BYTES, Codec
from tests.support.kafka.batches import fetch, kafka_batch, produce, rows_by_offset
from tests.support.kafka.conversion import as_stored, for_sdk, frame_of
from tests.support.kafka.simulated import run_kafka_world

VALUE = b"x" * 100


def frames(count):
    return [frame_of(as_stored(kafka_batch([VALUE])), base_offset=offset) for offset in range(count)]


def converted(data, *, max_bytes=2**20):
    async def story(world):
        services = world.broker._services
        native = NativeFrames(Conversions(services.produce), BatchCache(), services.clock)
        return await native.convert((b"t", 0), data, offset=0, max_bytes=max_bytes)

    return run_kafka_world(story)


def test_converted_batches_stay_within_the_readers_credit_except_for_the_first():
    stored = frames(3)
    columns = [for_sdk(each) for each in stored]

    assert converted(b"".join(stored), max_bytes=1) == (columns[0], 1)
    assert converted(b"".join(stored), max_bytes=3 * len(columns[0]) - 1) == (b"".join(columns[:2]), 2)
    assert converted(b"".join(stored), max_bytes=3 * len(columns[0])) == (b"".join(columns), 3)


def test_a_native_reader_gets_the_batches_before_a_damaged_one_and_then_the_error():
    intact, other = frames(2)
    damaged = other[:-5] + b"y" + other[-4:]

    assert converted(intact + damaged) == (for_sdk(intact), 1)
    with pytest.raises(CorruptLogError, match="do not match their checksum"):
        converted(damaged + intact)


@pytest.mark.parametrize("converter", ["RowReader", "RowWriter"])
def test_readers_that_ask_for_a_batch_at_the_same_time_share_one_conversion(converter, monkeypatch):
    values, conversions, convert = [VALUE] * 5_000, [], getattr(compiled.rows, converter)
    monkeypatch.setattr(compiled.rows, converter, lambda *it: conversions.append(it) or convert(*it))
    run = Conversions._run

    async def run_slowly(self, steps):  # Otherwise a conversion takes no simulated time.
        await asyncio.sleep(0.1)
        return await run(self, steps)

    monkeypatch.setattr(Conversions, "_run", run_slowly)

    async def read_rows(world):
        async with Consumer(world.client()) as consumer:
            await consumer.assign({("t", 0): "earliest"})
            return len([record async for record in consumer.records(until={("t", 0): len(values)})])

    async def read_columns(world):
        return len(rows_by_offset((await fetch(world.connect(), "t", max_wait_ms=10_000)).records))

    async def story(world):
        await world.admin.create_topic("t", partitions=1)
        await world.sleep(1)
        read = read_rows if converter == "RowReader" else read_columns
        reads = asyncio.gather(*(read(world) for _ in range(3)))
        await world.sleep(1)
        if read is read_rows:
            await produce(world.connect(), "t", kafka_batch(values))
        else:
            async with Producer(world.client()) as producer:
                await producer.send_many("t", values)
        return await reads

    assert run_kafka_world(story) == [len(values)] * 3
    assert len(conversions) == 1


async def read_with_kafka(world, flip):
    client = world.connect()
    assert [*rows_by_offset((await fetch(client, "t", partition_max_bytes=1)).records)] == [0]
    flip()
    response = await fetch(client, "t", 1)
    assert (response.error_code, response.records) == (ErrorCode.KAFKA_STORAGE_ERROR, b"")


async def read_with_the_sdk(world, flip):
    flip()
    async with Consumer(world.client()) as consumer:
        await consumer.assign({("t", 0): "earliest"})
        with pytest.raises(CorruptLogError):
            async for record in consumer.records(until={("t", 0): 3}):
                assert (record.offset, record.value) == (0, VALUE)


@pytest.mark.parametrize("read", [read_with_kafka, read_with_the_sdk])
@pytest.mark.parametrize("codec", [Codec.NONE, Codec.ZSTD])
@pytest.mark.parametrize("place", [39, 54, FRAME_HEADER_BYTES + 12], ids=["kind", "timestamp", "records"])
def test_a_flipped_bit_in_stored_rows_is_reported_to_every_reader(read, codec, place, monkeypatch):
    # Only the first read of a fetch is verified by the log itself.
    monkeypatch.setattr("streamkeep_broker.log.read.ReadCursor.verifies", False)
    monkeypatch.setattr("streamkeep_broker.log.partition_log.PartitionLog.read_recent", lambda *_: None)
    batch = kafka_batch([VALUE], codec=codec)

    async def story(world):
        await world.admin.create_topic("t", partitions=1)
        await world.sleep(1)
        client, blamed = world.connect(), []
        for _ in range(3):
            await produce(client, "t", batch)
        partition: Partition = next(iter(world.broker.partitions))
        monkeypatch.setattr(partition, "on_damaged", blamed.append)
        position = len(frame_of(as_stored(batch))) + place
        await read(world, lambda: world.brokers[1].disk.flip_bit(partition.log.segments[0].path, position, 7))
        assert blamed

    run_kafka_world(story)


@pytest.mark.parametrize(("form", "count"), [("python", 1), ("compiled", 0)])
def test_a_broker_says_once_how_to_get_the_compiled_converter(form, count, caplog, monkeypatch):
    monkeypatch.setattr(compiled, "form", lambda: form)
    monkeypatch.delenv(compiled.PURE_PYTHON_VARIABLE, raising=False)
    second = {"listeners.other.listen": "localhost:9093", "listeners.other.protocol": "kafka"}

    run_kafka_world(lambda world: world.sleep(1), broker_settings=second)

    assert caplog.text.count("pip install --force-reinstall") == count
