"""Kafka's side: one node, confluent-kafka, and Kafka Streams' TopologyTestDriver.

It runs with default settings, or `is_mended`: with the setting or practice that each mishap calls for.
"""

import logging
import os
import subprocess
import time
import uuid
from contextlib import closing, contextmanager
from pathlib import Path
from unittest.mock import patch

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from tests.bench.peers.kafka import Kafka
from tests.ecosystem.streams.__main__ import JARS as STREAMS
from tests.support.kafka.java import QUICK_START
from tests.support.ports import reserve_port
from tests.support.waiting import DEADLINE_S
from tests.trials.defaults.clock import DAY_MS, Calendar
from tests.trials.defaults.mishaps import NETWORK_HOST

MENDED_DAYS = 37
STRANGER_WAITS_S = 5

ONE_NODE = """process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{controller}
listeners=PLAINTEXT://{local},NETWORK://{network},CONTROLLER://127.0.0.1:{controller}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,NETWORK:{protocol},CONTROLLER:PLAINTEXT
controller.listener.names=CONTROLLER
log.dirs={data}
offsets.topic.replication.factor=1
"""
SOONER = """log.initial.task.delay.ms=500
log.retention.check.interval.ms=500
offsets.retention.check.interval.ms=1000
"""
MENDED = f"""offsets.retention.minutes={MENDED_DAYS * 24 * 60}
listener.name.network.sasl.enabled.mechanisms=PLAIN
listener.name.network.plain.sasl.jaas.config=\
org.apache.kafka.common.security.plain.PlainLoginModule required user_shop="trial";
"""
LOGIN = {
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "shop",
    "sasl.password": "trial",
}


class Node(Kafka):
    def __init__(self, folder, is_mended):
        super().__init__(folder, jvm=QUICK_START)
        self.is_mended = is_mended
        self.network_address = f"{NETWORK_HOST}:{reserve_port()}"

    def _settings(self, node):
        needed = ONE_NODE.format(
            controller=self._controller_ports[node],
            local=self.bootstrap,
            network=self.network_address,
            protocol="SASL_PLAINTEXT" if self.is_mended else "PLAINTEXT",
            data=self._run / "data",
        )
        return needed + SOONER + (MENDED if self.is_mended else "")


@contextmanager
def kafka(folder, *, is_mended):
    calendar, node = Calendar(folder / "calendar"), Node(folder, is_mended)
    try:
        with patch.dict(os.environ, calendar.java_variables()):
            node.start()
        yield KafkaSystem(node, calendar, folder)
    finally:
        node.stop()


class KafkaSystem:
    """Has the methods of `ours.Streamkeep`."""

    def __init__(self, node, calendar, folder):
        self.calendar = calendar
        self._node, self._folder = node, folder
        self._config = {"bootstrap.servers": node.bootstrap, "logger": logging.getLogger("librdkafka")}
        self._admin = AdminClient(self._config)

    def new_topic(self, label, *, retention_days=None, is_compacted=False, is_precious=False):
        topic = f"{label}-{uuid.uuid4().hex[:8]}"
        days = MENDED_DAYS if is_precious and self._node.is_mended else retention_days
        config = {"retention.ms": str(days * DAY_MS)} if days else {}
        config |= {"cleanup.policy": "compact"} if is_compacted else {}
        self._admin.create_topics([NewTopic(topic, 1, config=config)])[topic].result()
        return topic

    def delete_topic(self, topic):
        self._admin.delete_topics([topic])[topic].result()

    def groups(self):
        listing = self._admin.list_consumer_groups().result()
        assert not listing.errors, listing.errors
        return [each.group_id for each in listing.valid]

    def is_emptied(self, topic):
        with closing(Consumer(self._config | {"group.id": "unused"})) as consumer:
            first, end = consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=DEADLINE_S)
        return first == end > 0

    def write(self, topic, values, days_ago=0):
        producer, errors = Producer(self._config), []
        for value in values:
            time_ms = self.calendar.time_ms(days_ago)
            producer.produce(topic, value, timestamp=time_ms, on_delivery=lambda it, _: errors.append(it))
        producer.flush(DEADLINE_S)
        assert len(errors) == len(values)
        assert not _names(errors), _names(errors)

    def send_and_close(self, topic, records):
        errors = []
        options = {"on_delivery": lambda error, _: errors.append(error)} if self._node.is_mended else {}
        try:
            with Producer(self._config) as producer:
                for key, value in records:
                    producer.produce(topic, value, key, **options)
                if left := producer.flush():
                    return f"flush returned {left}"
        except KafkaException as error:
            return f"the producer raised {error}"
        return f"on_delivery got {_names(errors)}" if _names(errors) else None

    def read(self, topic, within_s=DEADLINE_S, **config):
        config = self._config | {"group.id": "unused", "enable.auto.commit": False} | config
        received, deadline_s = [], time.perf_counter() + within_s
        with closing(Consumer(config | {"enable.partition.eof": True})) as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            while (message := consumer.poll(max(0, deadline_s - time.perf_counter()))) is not None:
                if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
                    return received
                received.append(_value(message))
        raise TimeoutError(f"{topic} was not read to its end, after {len(received)} records", received)

    def follow(self, topic):
        """A consumer without an offset starts at the end, so new records are written until it gets one."""
        marker, received, deadline_s = uuid.uuid4().bytes, [], time.perf_counter() + DEADLINE_S
        with closing(Consumer(self._config | {"group.id": topic})) as consumer:  # Closing commits.
            consumer.subscribe([topic])
            while marker not in received:
                if time.perf_counter() > deadline_s:
                    raise SystemExit(f"Kafka's group {topic} gets no new records")
                if (message := consumer.poll(1)) is not None:
                    received.append(_value(message))
                elif consumer.assignment():
                    self.write(topic, [marker])
        return received

    def count(self, program, deliveries):
        lines = [f"{time_ms} {region or ''}".strip() for each in deliveries for region, time_ms in each]
        source, kind = (
            Path(__file__).with_name("Orders.java"),
            "mended" if self._node.is_mended else "default",
        )
        command = STREAMS.command(str(source), program, kind, self._folder / "state", log_level="error")
        done = subprocess.run(command, input="\n".join(lines), stdout=subprocess.PIPE, text=True, check=True)
        return list(map(int, done.stdout.split()))

    def read_as_stranger(self, topic):
        network = {"bootstrap.servers": self._node.network_address}
        if not self._node.is_mended:
            return self.read(topic, **network), ""
        assert self.read(topic, **network, **LOGIN)  # The control: only the login keeps the stranger out.
        try:
            return self.read(topic, STRANGER_WAITS_S, **network), ""
        except TimeoutError as error:
            return error.args[1], ""


def _names(errors):
    return ", ".join(sorted({each.name() for each in errors if each is not None}))


def _value(message):
    if message.error():
        raise KafkaException(message.error())
    return message.value()
