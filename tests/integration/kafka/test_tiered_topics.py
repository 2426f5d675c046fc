"""A Kafka client tiers a topic under Kafka's config names, and reads it back from a folder."""

import asyncio
import random

import confluent_kafka
import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from streamkeep import Admin, Client, Producer
from streamkeep._cluster.connections import Purpose
from streamkeep.testing import Cluster
from streamkeep_common.methods import DESCRIBE_UPLOADS, ENABLE_TIER
from streamkeep_proto.v1.coordinator_pb2 import EnableTierRequest
from streamkeep_proto.v1.tier_pb2 import DescribeUploadsRequest
from tests.support.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.process

TIME_MS = 1_700_000_000_000
CONFIGS = {
    "remote.storage.enable": "true",
    "local.retention.bytes": "0",
    "retention.ms": "-1",
    "segment.bytes": str(6 << 20),
    "streamkeep.tier.upload.ms": "1000",
}
SETTINGS = {"tier": "on", "local_retention_ms": 1, "tier_upload_ms": 1_000}


def write(address, values):
    admin = AdminClient({"bootstrap.servers": address})
    admin.create_topics([NewTopic("t", 1, config=CONFIGS)])["t"].result(DEADLINE_S)
    producer = confluent_kafka.Producer({"bootstrap.servers": address})
    for number, value in enumerate(values):
        producer.produce("t", value, timestamp=TIME_MS + number)
    assert producer.flush(DEADLINE_S) == 0


def read(address, count):
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": address, "group.id": "g", "fetch.wait.max.ms": 20}
    )
    try:
        (found,) = consumer.offsets_for_times(
            [confluent_kafka.TopicPartition("t", 0, TIME_MS + 77)], DEADLINE_S
        )
        consumer.assign([confluent_kafka.TopicPartition("t", 0, confluent_kafka.OFFSET_BEGINNING)])
        return found.offset, [each.value() for each in consumer.consume(count, DEADLINE_S)]
    finally:
        consumer.close()


def first_error(address):
    consumer = confluent_kafka.Consumer({"bootstrap.servers": address, "group.id": "g"})
    try:
        consumer.assign([confluent_kafka.TopicPartition("t", 0, confluent_kafka.OFFSET_BEGINNING)])
        return consumer.poll(DEADLINE_S).error().code()
    finally:
        consumer.close()


async def test_a_kafka_consumer_reads_what_has_left_the_disk(tmp_path):
    """A segment of this size is verified in a child process, and has several blocks."""
    values = [random.Random(number).randbytes(50_000) for number in range(160)]
    async with Cluster(processes=True, kafka=True) as cluster, Client(cluster.bootstrap) as client:
        admin = Admin(client)
        coordinator = client.connections.channel(cluster.bootstrap, Purpose.PRODUCE)
        await coordinator.call(ENABLE_TIER, EnableTierRequest(url=tmp_path.as_uri()), timeout_s=DEADLINE_S)
        await asyncio.to_thread(write, cluster.kafka_bootstrap, values)
        (address,) = (await admin.broker_addresses()).values()
        broker = client.connections.channel(address, Purpose.PRODUCE)

        async def has_left_the_disk():
            uploads = await broker.call(DESCRIBE_UPLOADS, DescribeUploadsRequest(), timeout_s=DEADLINE_S)
            assert uploads.partitions[0].local_start_offset > 100

        await eventually(has_left_the_disk)
        assert await asyncio.to_thread(read, cluster.kafka_bootstrap, len(values)) == (77, values)


async def test_a_kafka_consumer_gets_an_error_for_a_missing_object(tmp_path):
    async with Cluster(kafka=True) as cluster, Admin(cluster.bootstrap) as admin:
        await admin.enable_tier(tmp_path.as_uri())
        await admin.create_topic("t", partitions=1, settings=SETTINGS)
        async with Producer(cluster.bootstrap) as producer:
            await (await producer.send("t", b"lost"))

        async def has_left_the_disk():
            assert (await admin.describe_tier(["t"])).partitions[0].local_start_offset == 1

        await eventually(has_left_the_disk)
        (uploaded,) = tmp_path.rglob("*.log")
        uploaded.unlink()
        error = await asyncio.to_thread(first_error, cluster.kafka_bootstrap)
        assert error == confluent_kafka.KafkaError.INVALID_MSG
