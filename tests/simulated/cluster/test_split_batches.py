"""A Kafka batch that is stored as several frames is stored once and whole, whatever is retried."""

import random
import struct
from functools import cache
from itertools import chain
from unittest.mock import patch

import pytest

from streamkeep_broker.kafka.records.batches import TRANSACTIONAL, pack_batch, unpack_batch_header
from streamkeep_broker.kafka.records.produced import convert_produced
from streamkeep_broker.kafka.wire import groups
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.records import PRODUCE, READ_COMMITTED
from streamkeep_broker.log.producers.producer_snapshot import decode_snapshot, encode_snapshot
from streamkeep_broker.log.producers.producer_states import ProducerStates
from streamkeep_broker.replication.partition import Partition
from streamkeep_common.errors import NotEnoughReplicasError
from streamkeep_common.limits import MAX_SEQUENCE
from streamkeep_common.records import Codec
from streamkeep_proto.v1.records_pb2 import RecordBatch
from tests.support.kafka.batches import (
    TIME_MS,
    Row,
    altered,
    fetch,
    kafka_batch,
    produce,
    produce_request,
    rows_by_offset,
)
from tests.support.kafka.conversion import NOW_MS, finish, frame_of, to_rows
from tests.support.kafka.requests import batch_header, encode_row
from tests.support.kafka.simulated import run_kafka_world
from tests.support.kafka.transactions import Session, first_error

COUNT = 257
"""With 1,020 headers each, these records are three frames."""
PRODUCER = 7


@cache
def crowded_rows():
    headers = [(b"", b"")] * 1_020
    return b"".join(encode_row(index, None, b"%d" % index, headers) for index in range(COUNT))


def crowded(sequence, producer_id=PRODUCER, epoch=0, attributes=0):
    fields = {"producer_id": producer_id, "producer_epoch": epoch, "base_sequence": sequence}
    return pack_batch(0, -1, batch_header(COUNT, attributes)._replace(**fields), crowded_rows())


def frames_of(batch):
    return finish(convert_produced(unpack_batch_header(batch), batch, now_ms=NOW_MS))


async def leader_of(world):
    await world.sleep(15)
    return (await world.admin.describe_topic("t")).partitions[0].leader


async def send_together(client, batches):
    sent = [client.send(PRODUCE, produce_request("t", each)) for each in batches]
    responses = [(await client.receive(each)).responses[0].partition_responses[0] for each in sent]
    return [(each.error_code, each.base_offset) for each in responses]


async def values(client, **options):
    found = await fetch(client, "t", partition_max_bytes=2**24, **options)
    return [int(row.value) for row in rows_by_offset(found.records).values()]


def refusing_frame(number):
    """Refuse one frame, and so leave the log as a leader does that fails before replicating it."""
    append, seen = Partition.append, []

    def interrupted(partition, batch, payload, *, pending, **options):
        if partition.log.topic == "t" and (seen.append(batch) or len(seen) == number):
            partition.refuse(pending, NotEnoughReplicasError("the frame was lost"))
        else:
            append(partition, batch, payload, pending=pending, **options)

    return patch.object(Partition, "append", interrupted)


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.ZSTD])
def test_the_frames_have_the_records_of_the_batch_and_continue_its_sequence(codec):
    chance, many = random.Random(codec), (("a", b"1"), ("é", None)) * 500
    rows = [
        Row(
            chance.choice([None, b"", b"%d" % index]),
            chance.choice([None, b"", b"key"]) if index > 300 else None,
            chance.choice([(), many[:14], many]),
            TIME_MS + chance.randrange(-9, 9),
        )
        for index in range(700)
    ]
    frames = frames_of(kafka_batch(rows, codec=codec, producer=(PRODUCER, 0, MAX_SEQUENCE - 5)))
    found = {}
    for frame in frames:
        assert frame.batch.base_sequence == (MAX_SEQUENCE - 5 + len(found)) & MAX_SEQUENCE
        found |= rows_by_offset(to_rows(frame_of(frame, base_offset=len(found))).data)
    assert len(frames) > 1 and found == dict(enumerate(rows))


def test_all_frames_of_five_batches_are_remembered_also_in_a_snapshot_that_0_8_0_reads():
    chance, states, batches, end = random.Random(1), ProducerStates(), [], 0
    for _ in range(300):
        counts = [128 * chance.randint(1, 3) for _ in range(chance.choice([0, 0, 1, 15]))]
        batches.append([])
        for count in [*counts, chance.choice([1, 128, 200])]:
            states.record(RecordBatch(producer_id=1, base_sequence=end, last_offset_delta=count - 1), end, 0)
            batches[-1].append((end, count))
            end += count
        snapshot = encode_snapshot(states, end)
        states = decode_snapshot(snapshot, end)
        for sequence, count in chain.from_iterable(batches[-5:]):
            assert states.check(1, 0, sequence, count).base_offset == sequence
        # 0.8.0 keeps a producer's last entry, and refuses one of more than five batches.
        known = states.by_id[1].batches
        assert len(known) <= 80
        latest = [struct.pack("<iiqqq", *each) for each in known[-5:]]
        assert snapshot.endswith(struct.pack("<qiI", 1, 0, len(latest)) + b"".join(latest))


def test_five_requests_in_flight_are_recognized_by_the_leader_its_successor_and_after_a_restart():
    batches = [kafka_batch([b"-1"], producer=(PRODUCER, 0, 0)), *(crowded(1 + n * COUNT) for n in range(4))]
    expected = [(0, 0), *((0, 1 + n * COUNT) for n in range(4))]

    async def story(world):
        await world.admin.create_topic(
            "t", partitions=1, replication_factor=3, settings={"segment_bytes": 2**19}
        )
        client = world.connect(leader := await leader_of(world))
        assert await send_together(client, batches) == expected
        assert await send_together(client, batches) == expected
        world.brokers[leader].kill()
        assert await send_together(world.connect(await leader_of(world)), batches) == expected
        for number, broker in world.brokers.items():
            if number != leader:
                broker.cut_power()
        for number in world.brokers:
            world.launch_broker(number)
        client = world.connect(await leader_of(world))
        assert await send_together(client, batches) == expected
        assert (await produce(client, "t", kafka_batch([b"end"]))).base_offset == 1 + 4 * COUNT

    run_kafka_world(story, brokers=3)


@pytest.mark.parametrize("lost", [1, 2, 3])
def test_the_next_leader_adds_only_the_frames_that_it_lacks(lost):
    batches = [crowded(0), kafka_batch([b"-1"], producer=(PRODUCER, 0, COUNT))]

    async def story(world):
        await world.admin.create_topic("t", partitions=1, replication_factor=3)
        leader, kept = await leader_of(world), 128 * (lost - 1)
        with refusing_frame(lost):
            assert (
                await send_together(world.connect(leader), batches)
                == [(ErrorCode.NOT_ENOUGH_REPLICAS, -1)] * 2
            )
        world.brokers[leader].kill()
        client = world.connect(await leader_of(world))
        assert (await produce(client, "t", kafka_batch([b"-2"]))).base_offset == kept
        assert await send_together(client, batches) == [(0, 0 if kept else 1), (0, COUNT + 1)]
        assert await values(client) == [*range(kept), -2, *range(kept, COUNT), -1]

    run_kafka_world(story, brokers=3)


@pytest.mark.parametrize(("protocol", "commit"), [(1, True), (2, True), (2, False)])
def test_a_transaction_has_all_frames_once_or_none_after_a_failover_between_them(protocol, commit):
    async def at_host(world, request):
        find = groups.FindCoordinatorRequest(key_type=groups.TRANSACTION_KEY, key="a")
        client = world.connect(await leader_of(world))
        while (found := await client.call(groups.FIND_COORDINATOR, find, 3)).error_code:
            await world.sleep(1)
        await world.sleep(5)
        response = await world.connect(found.node_id).call(*request)
        assert not first_error(response)
        return response

    async def write(client, session):
        request = session.produce(("t", 0), 0, b"")
        batch = crowded(0, session.producer_id, session.epoch, TRANSACTIONAL)
        request[1].topic_data[0].partition_data[0].records = batch
        return first_error(await client.call(*request))

    async def story(world):
        await world.admin.create_topic("t", partitions=1, replication_factor=3)
        session = Session("a", protocol)
        session = session.after(await at_host(world, session.init(600_000)))
        if protocol == 1:
            await at_host(world, session.add_partitions(("t", 0)))
        leader = await leader_of(world)
        with refusing_frame(2):
            assert await write(world.connect(leader), session) == ErrorCode.NOT_ENOUGH_REPLICAS
        world.brokers[leader].kill()
        client = world.connect(await leader_of(world))
        assert [await write(client, session) for _ in range(2)] == [0, 0]
        assert await values(client, isolation_level=READ_COMMITTED) == []
        await at_host(world, session.end(commit=commit))
        await world.sleep(1)
        assert await values(client, isolation_level=READ_COMMITTED) == (list(range(COUNT)) if commit else [])

    run_kafka_world(story, brokers=3)


@pytest.mark.parametrize(
    ("last", "code"),
    [
        (Row(b"", None), ErrorCode.INVALID_RECORD),
        (Row(b"", b"k", (), 2**52), ErrorCode.INVALID_TIMESTAMP),
    ],
)
def test_a_bad_record_in_the_last_frame_keeps_the_first_out_too(last, code):
    batch = kafka_batch([*[Row(b"", b"k", (("", None),) * 1_024)] * 130, last])

    async def story(world):
        await world.admin.create_topic("t", partitions=1, settings={"cleanup_policy": "compact"})
        client = world.connect(await leader_of(world))
        response = await produce(client, "t", batch)
        assert (response.error_code, [each.batch_index for each in response.record_errors]) == (code, [130])
        truncated = altered(crowded(0), records=crowded_rows()[:-1])
        assert (await produce(client, "t", truncated)).error_code == ErrorCode.INVALID_RECORD
        assert await values(client) == []

    run_kafka_world(story)
