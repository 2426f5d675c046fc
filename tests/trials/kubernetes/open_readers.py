"""Reads `events` as the user till, with the SDK and with a Kafka client, until both have read or are refused:
open_readers.py COORDINATORS_HOST BROKERS_HOST PASSWORD read|refused. Records create /tmp/reading."""

import asyncio
import sys
from pathlib import Path

import confluent_kafka as kafka

from streamkeep import Consumer, Password, Tls
from streamkeep_common.errors import AuthenticationFailedError

TIMEOUT_S = 420
CA_FILE = "/tls/ca.crt"

coordinators, brokers, password, until = sys.argv[1:]
reading = set()


def is_done_after_a_record(client):
    reading.add(client)
    if len(reading) == 2:
        Path("/tmp/reading").touch()
    return until == "read"


async def with_the_sdk():
    login = {"tls": Tls(ca_file=CA_FILE), "credentials": Password("till", password)}
    async with Consumer(f"{coordinators}:7101", **login) as consumer:
        await consumer.assign(await consumer.partitions_for("events"), start="latest")
        try:
            async for _ in consumer:
                if is_done_after_a_record("sdk"):
                    break
        except AuthenticationFailedError:
            assert "sdk" in reading
            return "the SDK's open consumer was refused"
    return "the SDK read"


async def with_kafka():
    errors = []
    consumer = kafka.Consumer(
        {
            "bootstrap.servers": f"{brokers}:9092",
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": "till",
            "sasl.password": password,
            "ssl.ca.location": CA_FILE,
            "group.id": "unused",
            "enable.auto.commit": False,
            "error_cb": lambda error: errors.append(error.code()),
        }
    )
    consumer.assign([kafka.TopicPartition("events", number, kafka.OFFSET_END) for number in range(6)])
    while kafka.KafkaError._AUTHENTICATION not in errors:
        messages = await asyncio.to_thread(consumer.consume, 1_000, 0.5)
        if any(not each.error() for each in messages) and is_done_after_a_record("kafka"):
            return "librdkafka read"
    assert "kafka" in reading
    return "librdkafka's open consumer was disconnected, and its next login refused"


async def main():
    async with asyncio.timeout(TIMEOUT_S):
        print(*await asyncio.gather(with_the_sdk(), with_kafka()), sep="; ")


asyncio.run(main())
