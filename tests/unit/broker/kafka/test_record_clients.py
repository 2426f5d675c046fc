"""Records that one protocol writes are read unchanged through the other, by real Kafka clients."""

import asyncio
import json
import shutil
import subprocess
import time

import aiokafka
import confluent_kafka
import kafka
import pytest

from streamkeep import blocking
from streamkeep_common.records import CODEC_MASK, Codec
from tests.support.kafka.batches import TIME_MS, Row, fetch
from tests.support.kafka.cluster import InProcessKafkaCluster
from tests.support.kafka.raw_client import RawClient
from tests.support.waiting import DEADLINE_S

ROWS = [
    Row(b"compressible " * 700, b"key", (("a", b"1"), ("größe", b""), ("a", b"2")), TIME_MS),
    Row(None, b"tombstone", (("null", None),), TIME_MS - 90_000),
    Row(b"", b"", (), TIME_MS + 1),
    Row(b"no key", None, (), TIME_MS + 2**33),
    Row(None, None, (), TIME_MS),
]
CODECS = [codec.name.lower() for codec in Codec]


class Confluent:
    codecs = CODECS

    @staticmethod
    def write(address, topic, rows, codec):
        options = {"compression.type": codec, "linger.ms": 60_000, "log_level": 0}
        producer = confluent_kafka.Producer({"bootstrap.servers": address, **options})
        producer.list_topics(topic, DEADLINE_S)
        for value, key, headers, time_ms in rows:
            producer.produce(topic, value, key, headers=list(headers), timestamp=time_ms)
        assert producer.flush(DEADLINE_S) == 0

    @staticmethod
    def read(address, topic):
        options = {"group.id": topic, "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = confluent_kafka.Consumer(
            {"bootstrap.servers": address, "fetch.wait.max.ms": 10, "check.crcs": True, **options}
        )
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
        rows = {}
        while not (each := consumer.poll(DEADLINE_S)).error():
            rows[each.offset()] = Row(
                each.value(), each.key(), tuple(each.headers() or ()), each.timestamp()[1]
            )
        consumer.close()
        assert each.error().code() == confluent_kafka.KafkaError._PARTITION_EOF
        return rows


class Aiokafka:
    codecs = CODECS

    @staticmethod
    def write(address, topic, rows, codec):
        async def write():
            options = {"compression_type": None if codec == "none" else codec, "enable_idempotence": True}
            async with aiokafka.AIOKafkaProducer(bootstrap_servers=address, **options) as producer:
                batch = producer.create_batch()  # `send` refuses a record with neither key nor value.
                for value, key, headers, time_ms in rows:
                    assert batch.append(key=key, value=value, headers=list(headers), timestamp=time_ms)
                await (await producer.send_batch(batch, topic, partition=0))

        asyncio.run(asyncio.wait_for(write(), DEADLINE_S))

    @staticmethod
    def read(address, topic):
        async def read():
            partition, records = aiokafka.TopicPartition(topic, 0), []
            options = {"isolation_level": "read_committed", "fetch_max_wait_ms": 10}
            async with aiokafka.AIOKafkaConsumer(bootstrap_servers=address, **options) as consumer:
                consumer.assign([partition])
                consumer.seek(partition, 0)
                end_offset = (await consumer.end_offsets([partition]))[partition]
                while await consumer.position(partition) < end_offset:
                    records += (await consumer.getmany(timeout_ms=20)).get(partition, [])
            return rows_of(records)

        return asyncio.run(asyncio.wait_for(read(), DEADLINE_S))


class KafkaPython:
    codecs = ("none", "gzip")  # Each of the others needs a further package.

    @staticmethod
    def write(address, topic, rows, codec):
        producer = kafka.KafkaProducer(
            bootstrap_servers=address, compression_type=None if codec == "none" else codec
        )
        sent = [
            producer.send(topic, value, key, list(headers), 0, time_ms)
            for value, key, headers, time_ms in rows
        ]
        for each in sent:
            each.get(DEADLINE_S)
        producer.close()

    @staticmethod
    def read(address, topic):
        partition, records, deadline_s = kafka.TopicPartition(topic, 0), [], time.perf_counter() + DEADLINE_S
        options = {"isolation_level": "read_committed", "fetch_max_wait_ms": 10}
        consumer = kafka.KafkaConsumer(bootstrap_servers=address, **options)
        consumer.assign([partition])
        consumer.seek(partition, 0)
        end_offset = consumer.end_offsets([partition])[partition]
        while consumer.position(partition) < end_offset:
            assert time.perf_counter() < deadline_s
            records += consumer.poll(20).get(partition, [])
        consumer.close()
        return rows_of(records)


class Kcat:
    codecs = CODECS

    @staticmethod
    def run(address, topic, *arguments, stdin=b""):
        if shutil.which("kcat") is None:
            pytest.skip("needs kcat")
        command = ["kcat", "-b", address, "-t", topic, "-p", "0", *arguments]
        return subprocess.run(
            command, input=stdin, capture_output=True, check=True, timeout=DEADLINE_S
        ).stdout

    @staticmethod
    def read(address, topic):
        def encoded(text):
            return None if text is None else text.encode()

        rows = {}
        for line in Kcat.run(address, topic, "-CJe", "-o0", "-Xfetch.wait.max.ms=10").splitlines():
            each = json.loads(line)
            flat = each.get("headers", [])
            headers = tuple(zip(flat[::2], map(encoded, flat[1::2]), strict=True))
            rows[each["offset"]] = Row(encoded(each["payload"]), encoded(each["key"]), headers, each["ts"])
        return rows


READERS = [Confluent, Aiokafka, KafkaPython, Kcat]


def with_codecs(clients):
    return [
        pytest.param(each, codec, id=f"{each.__name__}-{codec}") for each in clients for codec in each.codecs
    ]


def rows_of(records):
    return {each.offset: Row(each.value, each.key, tuple(each.headers), each.timestamp) for each in records}


def send_natively(sender, topic, rows):
    for value, key, headers, time_ms in rows:
        sender.send(topic, value, key=key, headers=headers, timestamp_ms=time_ms)


def read_natively(cluster, topic):
    return {
        each.offset: Row(each.value, each.key, tuple(each.headers), each.timestamp_ms)
        for each in cluster.records(topic)
    }


def as_the_sdk_reads(rows):
    """The SDK's consumer delivers a null header value as an empty one."""
    return {
        offset: row._replace(headers=tuple((name, value or b"") for name, value in row.headers))
        for offset, row in rows.items()
    }


def first_codec(cluster, topic):
    async def read():
        async with RawClient(cluster.kafka_address) as client:
            return (await fetch(client, topic)).records

    return Codec(asyncio.run(read())[22] & CODEC_MASK).name.lower()


@pytest.fixture(scope="module")
def cluster():
    with InProcessKafkaCluster(broker_settings={"compaction_check_ms": "100"}) as cluster:
        yield cluster


@pytest.mark.parametrize(("client", "codec"), with_codecs([Confluent, Aiokafka, KafkaPython]))
def test_the_sdk_reads_what_a_kafka_client_wrote(cluster, client, codec):
    topic, rows = cluster.topic(), ROWS
    if client is KafkaPython:  # It refuses null header values, and records with neither key nor value.
        rows = list(as_the_sdk_reads(dict(enumerate(ROWS[:-1]))).values())
    client.write(cluster.kafka_address, topic, rows, codec)

    assert read_natively(cluster, topic) == as_the_sdk_reads(dict(enumerate(rows)))
    assert first_codec(cluster, topic) == codec


@pytest.mark.parametrize("codec", CODECS)
def test_the_sdk_reads_what_kcat_wrote(cluster, codec):
    topic, value = cluster.topic(), ROWS[0].value
    Kcat.run(cluster.kafka_address, topic, "-PZK:", "-Ha=1", f"-z{codec}", stdin=b"k:%s\ngone:\n" % value)

    expected = [(value, b"k", (("a", b"1"),)), (None, b"gone", (("a", b"1"),))]
    assert [row[:3] for row in read_natively(cluster, topic).values()] == expected
    assert first_codec(cluster, topic) == codec


@pytest.mark.parametrize(("client", "codec"), with_codecs(READERS))
def test_a_kafka_client_reads_what_the_sdk_wrote(cluster, client, codec):
    topic = cluster.topic()
    with blocking.Producer(cluster.bootstrap, compression=codec) as producer:
        send_natively(producer, topic, ROWS)

    assert client.read(cluster.kafka_address, topic) == dict(enumerate(ROWS))


@pytest.fixture(scope="module")
def append_time_topic(cluster):
    topic = cluster.topic(settings={"timestamp_type": "append"})
    Confluent.write(cluster.kafka_address, topic, ROWS[2:], "none")
    with blocking.Producer(cluster.bootstrap) as producer:
        send_natively(producer, topic, ROWS[2:])
    assert min(row.timestamp_ms for row in read_natively(cluster, topic).values()) > ROWS[3].timestamp_ms
    return topic


@pytest.fixture(scope="module")
def transactional_topic(cluster):
    """Two producers' interleaved transactions, ending with an aborted one."""
    topic = cluster.topic()
    with (
        blocking.Producer(cluster.bootstrap, transactional_id="a") as committer,
        blocking.Producer(cluster.bootstrap, transactional_id="b") as aborter,
    ):
        for _ in range(2):
            kept, dropped = committer.begin_transaction(), aborter.begin_transaction()
            for transaction, value in [(dropped, b"aborted"), (kept, b"committed")] * 2:
                transaction.send(topic, value).result()
            kept.commit()
            dropped.abort()
    assert [row.value for row in read_natively(cluster, topic).values()] == [b"committed"] * 4
    return topic


@pytest.fixture(scope="module")
def compacted_topic(cluster):
    """Batches from both protocols, of which compaction has removed the first, middle or last records."""
    settings = {"cleanup_policy": "compact", "segment_bytes": 4_096, "min_cleanable_ratio": 0}
    topic, deadline_s = cluster.topic(settings=settings), time.perf_counter() + DEADLINE_S
    Confluent.write(cluster.kafka_address, topic, [Row(b"old", bytes([key])) for key in b"abcde"], "gzip")
    with blocking.Producer(cluster.bootstrap) as producer:
        for rows in ([Row(b"new", b"a"), Row(None, b"c"), Row(b"new", b"e")], [Row(b"x" * 4_096, b"rolls")]):
            send_natively(producer, topic, rows)
            producer.flush()
    while list(read_natively(cluster, topic)) != [1, 3, 5, 6, 7, 8]:
        assert time.perf_counter() < deadline_s, "the topic was not compacted"
        time.sleep(0.05)
    return topic


@pytest.mark.parametrize("client", READERS)
@pytest.mark.parametrize("fixture", ["append_time_topic", "transactional_topic", "compacted_topic"])
def test_a_kafka_client_reads_the_same_as_the_sdk_and_reaches_the_end(cluster, client, fixture, request):
    topic = request.getfixturevalue(fixture)

    assert client.read(cluster.kafka_address, topic) == read_natively(cluster, topic)
