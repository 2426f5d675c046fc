"""Builds and reads Kafka record batches with kafka-python, independently of the broker's converter."""

import struct
from dataclasses import replace
from typing import NamedTuple

from crc32c import crc32c
from kafka.record import MemoryRecords
from kafka.record.default_records import DefaultRecordBatchBuilder

from streamkeep_broker.kafka.records.batches import HEADER_BYTES, pack_batch, unpack_batch_header
from streamkeep_broker.kafka.wire.records import (
    FETCH,
    PRODUCE,
    FetchPartition,
    FetchRequest,
    FetchTopic,
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from streamkeep_broker.kafka.wire.schema import NO_UUID
from streamkeep_common.records import CODEC_MASK, Codec, compress, decompress

TIME_MS = 1_700_000_000_000


class Row(NamedTuple):
    value: bytes | None
    key: bytes | None = None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp_ms: int = TIME_MS


def kafka_batch(rows, *, codec=Codec.NONE, producer=(-1, -1, -1)):
    """Return a batch of Rows or plain values. `producer` is its id, epoch and base sequence."""
    builder = DefaultRecordBatchBuilder(2, 0, False, *producer, 2**31)
    for offset, each in enumerate(rows):
        row = each if isinstance(each, Row) else Row(each)
        builder.append(offset, row.timestamp_ms, row.key, row.value, list(row.headers))
    batch = bytes(builder.build())
    return altered(batch, attributes=codec, records=compress(codec, batch[HEADER_BYTES:]))


def altered(batch, *, records=None, **fields):
    """Return the batch with other records or header fields, and a matching length and checksum."""
    header = unpack_batch_header(batch)._replace(**fields)
    return pack_batch(0, -1, header, batch[HEADER_BYTES:] if records is None else records)


def split_batches(data):
    """Return kafka-python's view of each batch, after checking its checksum."""
    batches, at = [], 0
    while at < len(data):
        length, _, _, checksum, attributes = struct.unpack_from(">iibIh", data, at + 8)
        batch, at = data[at : at + 12 + length], at + 12 + length
        assert crc32c(batch[21:]) == checksum
        # kafka-python needs a further package for most codecs.
        rows = bytes(decompress(Codec(attributes & CODEC_MASK), batch[HEADER_BYTES:], max_bytes=2**26))
        plain = bytearray(batch[:HEADER_BYTES] + rows)
        struct.pack_into(">i", plain, 8, len(plain) - 12)
        struct.pack_into(">h", plain, 21, attributes & ~CODEC_MASK)
        batches.append(MemoryRecords(bytes(plain)).next_batch())
    assert at == len(data)
    return batches


def rows_by_offset(data):
    """Return the records of these batches, without control records."""
    return {
        record.offset: Row(record.value, record.key, tuple(record.headers), record.timestamp)
        for batch in split_batches(data)
        if not batch.is_control_batch
        for record in batch
    }


FETCH_BY_NAME = replace(FETCH, max_version=12)
"""The versions of Fetch that need no topic id."""


def produce_request(topic, batch, *, partition=0, acks=-1):
    data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=partition, records=batch)])
    return ProduceRequest(acks=acks, timeout_ms=30_000, topic_data=[data])


def fetch_request(topic, offsets, *, topic_id=NO_UUID, partition_max_bytes=2**20, leader_epoch=-1, **fields):
    """Return a request for the partitions in `offsets`, which by default does not wait."""
    partitions = [
        FetchPartition(
            partition=index,
            fetch_offset=offset,
            partition_max_bytes=partition_max_bytes,
            current_leader_epoch=leader_epoch,
        )
        for index, offset in offsets.items()
    ]
    fields = {"max_wait_ms": 0, "min_bytes": 1, "max_bytes": 2**26, **fields}
    return FetchRequest(topics=[FetchTopic(topic=topic, topic_id=topic_id, partitions=partitions)], **fields)


async def produce(client, topic, batch, *, version=None, **options):
    """Send one batch with a RawClient, and return its partition's response."""
    response = await client.call(PRODUCE, produce_request(topic, batch, **options), version)
    return response.responses[0].partition_responses[0]


async def fetch(client, topic, offset=0, *, version=FETCH_BY_NAME.max_version, **options):
    """Fetch partition 0 with a RawClient, and return its response."""
    response = await client.call(FETCH, fetch_request(topic, {0: offset}, **options), version)
    return response.responses[0].partitions[0]
