"""The differential trial's scenarios about the batches of compacted, trimmed and transactional topics."""

import time
import uuid
from typing import NamedTuple

from aiokafka.record.default_records import DefaultRecordBatchBuilder
from aiokafka.record.memory_records import MemoryRecords

from streamkeep_common.seams.real.clock import RealClock
from tests.ecosystem.script import (
    BROKER,
    FETCH,
    LATEST,
    METADATA,
    NOW_MS,
    PRODUCE,
    SET,
    TIMEOUT_MS,
    code,
    eventually,
)
from tests.ecosystem.transaction_script import Producer
from tests.ecosystem.wire_client import batch, records_of

FETCH_BY_ID = [(1, version) for version in range(13, 18)]
COMPACT_AT_ONCE = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "100"),
    ("max.compaction.lag.ms", "100"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "0"),
]


class Batch(NamedTuple):
    kind: str
    first: int
    last: int
    offsets: list[int]


def keyed(*keys, value=b"v"):
    """Encode one batch with a record for each key."""
    builder = DefaultRecordBatchBuilder(2, 0, False, -1, -1, -1, 2**30)
    for offset, key in enumerate(keys):
        builder.append(offset, RealClock().now_ms(), key, value, [])
    return bytes(builder.build())


def fetch(client, topic, offset=0, *, isolation=0, max_bytes=2**20):
    wanted = {"partition": 0, "fetch_offset": offset, "partition_max_bytes": max_bytes}
    topics = [{"topic": topic, "partitions": [wanted]}]
    return client.call(FETCH, topics=topics, isolation_level=isolation).responses[0].partitions[0]


def batches(client, *arguments, **options):
    found, data = [], MemoryRecords(bytes(fetch(client, *arguments, **options).records or b""))
    while data.has_next():
        each = data.next_batch()
        records = list(each)
        kind = "transactional" if each.is_transactional else "plain"
        if each.is_control_batch:
            kind = "commit" if records[0].key[3] else "abort"
        found.append(Batch(kind, each.base_offset, each.next_offset - 1, [it.offset for it in records]))
    return found


def all_batches(client, topic, offset=0):
    """Fetch to the end, because one of Kafka's responses has the batches of only one segment."""
    found = []
    while more := batches(client, topic, found[-1].last + 1 if found else offset):
        found += more
    return found


def contents(found):
    """Return what a consumer gets from these batches, however they are divided."""
    return [(each.kind, offset) for each in found for offset in each.offsets]


def roll(client, topic, key):
    """Write a tombstone that begins a new segment, so that the earlier ones can be compacted."""
    time.sleep(0.3)  # Segments roll by the records' timestamps, so the batch is built afterwards.
    client.produce(topic, keyed(key, value=None))


def compacted_batches(client):
    client.alter("1", (SET, "log.cleaner.backoff.ms", "200"), kind=BROKER)  # Only Kafka needs and takes this.
    client.create("cleaned", configs=COMPACT_AT_ONCE)
    for keys in ("ax", "x", "xb", "cx", "x"):
        client.produce("cleaned", keyed(*(key.encode() for key in keys)))
    roll(client, "cleaned", b"z")
    found = eventually(lambda: all_batches(client, "cleaned"), lambda now: len(contents(now)) == 5)
    yield "records", contents(found)
    yield "merges batches", any(len(each.offsets) > 1 for each in found)
    for offset in range(9):
        first = contents(all_batches(client, "cleaned", offset))
        yield f"first record from {offset}", next(each for each in first if each[1] >= offset)
    yield (
        "has markers",
        any(each.kind != "plain" for at in range(9) for each in batches(client, "cleaned", at)),
    )


def last_tombstone(client):
    client.create("deleted", configs=COMPACT_AT_ONCE)
    client.produce("deleted", keyed(b"a", b"b"))
    client.produce("deleted", keyed(b"a", value=None))
    roll(client, "deleted", b"c")
    found = eventually(lambda: contents(all_batches(client, "deleted")), lambda now: ("plain", 2) not in now)
    # Kafka may keep the earlier tombstone for longer, so only the ends are compared.
    yield "stays after compaction", found[0], found[-1], client.offset("deleted", LATEST)[1]


def last_transaction(client):
    client.create("ended", 2, configs=COMPACT_AT_ONCE)
    producer = Producer(client, "ended", 2)
    producer.init(producer_id=-1, producer_epoch=-1)
    for value in (b"a", None):
        producer.produce(0, value=value)
        producer.end(commit=True)
    eventually(lambda: contents(all_batches(client, "ended")), lambda now: now[0][1] > 0)
    time.sleep(2)  # Lets further passes drop what they may.
    yield "tombstone and marker stay", [offset for _, offset in contents(all_batches(client, "ended"))[-2:]]


def trimmed_batches(client):
    client.create("trimmed")
    for _ in range(3):
        client.produce("trimmed", batch(b"a", b"b", b"c"))
    for start in (1, 3, 8, 9):
        client.truncate("trimmed", start)
        yield (
            f"from {start}",
            batches(client, "trimmed", start),
            batches(client, "trimmed", start, max_bytes=1),
        )


def transactional_batches(client):
    producer = Producer(client, "batches", 2)
    producer.init(producer_id=-1, producer_epoch=-1)
    for commits in (True, False, True):
        producer.produce(0)
        producer.end(commit=commits)
    eventually(lambda: fetch(client, "batches").last_stable_offset, lambda offset: offset == 6)
    producer.produce(0)
    yield "read_uncommitted", batches(client, "batches")
    yield "read_committed", batches(client, "batches", isolation=1)
    response = fetch(client, "batches", isolation=1)
    aborted = [each.first_offset for each in response.aborted_transactions]
    yield "visible", [each.offset for each in records_of(response.records) if each.offset not in aborted]
    yield "aborted transactions", aborted
    yield "aborted transactions, read_uncommitted", fetch(client, "batches").aborted_transactions
    yield "at the last stable offset", batches(client, "batches", 6, isolation=1)
    producer.end(commit=False)


def fetching_by_id(client):
    client.create("identified")
    client.produce("identified", batch(b"a", b"b"))
    known = client.call(METADATA, topics=[{"name": "identified"}]).topics[0].topic_id
    for api in FETCH_BY_ID:
        for name, topic_id, partition in (
            ("known", known, 0),
            ("partition", known, 1),
            ("id", uuid.uuid4(), 0),
        ):
            wanted = {"partition": partition, "fetch_offset": 0, "partition_max_bytes": 2**20}
            (topic,) = client.call(api, topics=[{"topic_id": topic_id, "partitions": [wanted]}]).responses
            (found,) = topic.partitions
            yield (
                f"version {api[1]}, {name}",
                topic.topic_id == topic_id,
                code(found),
                len(records_of(found.records)),
            )


def recreating(client):
    def fetch_by(topic_id):
        wanted = {"partition": 0, "fetch_offset": 0, "partition_max_bytes": 2**20}
        response = client.call(FETCH_BY_ID[-1], topics=[{"topic_id": topic_id, "partitions": [wanted]}])
        (found,) = response.responses[0].partitions
        return code(found), [each.value for each in records_of(found.records)]

    def create(value):
        eventually(lambda: client.create("recreated"), lambda outcome: outcome == "NONE")
        client.produce("recreated", batch(value))
        return client.call(METADATA, topics=[{"name": "recreated"}]).topics[0].topic_id

    old_id = create(b"old")
    yield "before", fetch_by(old_id)
    client.delete({"name": "recreated"})
    eventually(lambda: client.metadata("recreated"), lambda found: found[0] != "NONE")
    new_id = create(b"new")
    yield "after", fetch_by(old_id), fetch_by(new_id)


def blamed_records(client):
    client.create("blamed", configs=[("cleanup.policy", "compact")])
    cases = {"no key": keyed(b"a", None, b"b", None), "future": batch(b"a", b"b", timestamp=NOW_MS + 10**9)}
    builder = DefaultRecordBatchBuilder(2, 0, False, -1, -1, -1, 2**30)
    builder.append(0, NOW_MS, None, b"a", [])
    builder.append(1, NOW_MS + 10**9, b"k", b"b", [])
    cases["both"] = bytes(builder.build())
    for name, data in cases.items():
        topics = [{"name": "blamed", "partition_data": [{"index": 0, "records": data}]}]
        response = client.call(PRODUCE, acks=-1, timeout=TIMEOUT_MS, topic_data=topics)
        (result,) = response.responses[0].partition_responses
        yield name, code(result), [each.batch_index for each in result.record_errors]


SCENARIOS = (
    *(compacted_batches, last_tombstone, last_transaction, trimmed_batches, transactional_batches),
    *(fetching_by_id, recreating, blamed_records),
)
