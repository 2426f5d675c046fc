"""MirrorMaker 2 mirrors topics, their configs and group offsets between Kafka and Streamkeep, both ways.

It writes to Streamkeep with Kafka Connect's exactly-once support, and so in transactions.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from tests.bench.peers.kafka import Kafka
from tests.ecosystem.trial import orders
from tests.ecosystem.trial.harness import TIMEOUT_S, Program, Trial
from tests.support.kafka.java import CONNECT, CONNECT_VERSION, KAFKA, VERSION
from tests.support.ports import reserve_address

RECORDS = 1_500
RETENTION_MS = "123456789"
REPLICATED = ("", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.")
WORKER_TOPICS = ("config.storage.", "offset.storage.", "status.storage.")
NO_COORDINATOR = (KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_LOAD_IN_PROGRESS)


class Side:
    """One of the two clusters, as confluent-kafka sees it. Both have a topic `orders` and a group `NAME`."""

    def __init__(self, name: str, bootstrap: str, written: list[orders.Order]) -> None:
        self.name = name
        self.bootstrap = bootstrap
        self.written = written
        self._settings = {"bootstrap.servers": bootstrap, "log_level": 0}
        self._admin = AdminClient(self._settings)

    def create_orders(self) -> None:
        topic = NewTopic("orders", orders.PARTITIONS, config={"retention.ms": RETENTION_MS})
        self._admin.create_topics([topic])["orders"].result()

    def write(self, written: Iterable[orders.Order]) -> None:
        producer = Producer({**self._settings, "enable.idempotence": True})
        for partition, key, value, timestamp_ms, headers in written:
            producer.produce("orders", value, key, partition, timestamp=timestamp_ms, headers=list(headers))
        assert producer.flush(TIMEOUT_S) == 0, f"{self.name} did not acknowledge the orders"

    def commit_all_orders(self) -> bool:
        """Commit the end offsets of `orders`. Returns False while Kafka is creating its offsets topic."""
        ends = [TopicPartition("orders", *end) for end in orders.end_offsets(self.written).items()]
        with self._consumer(self.name) as consumer:
            try:
                consumer.commit(offsets=ends, asynchronous=False)
            except KafkaException as error:
                if self.name != "kafka" or error.args[0].code() not in NO_COORDINATOR:
                    raise
                return False
        return True

    def has(self, topic: str) -> bool:
        return topic in self._admin.list_topics(timeout=TIMEOUT_S).topics

    def has_transactions(self, topic: str) -> bool:
        """Whether the topic has more offsets than the mirrored records need, because of markers."""
        partitions = [TopicPartition(topic, partition) for partition in range(orders.PARTITIONS)]
        with self._consumer("reader") as consumer:
            return sum(consumer.get_watermark_offsets(each, TIMEOUT_S)[1] for each in partitions) > RECORDS

    def retention_ms(self, topic: str) -> str:
        (configs,) = self._admin.describe_configs([ConfigResource("topic", topic)]).values()
        return configs.result()["retention.ms"].value

    def read(self, topic: str, group: str | None = None) -> list[orders.Order]:
        """Read a topic to its end, from the beginning or from a group's committed offsets."""
        found, unfinished = [], set(range(orders.PARTITIONS))
        with self._consumer(group or "reader") as consumer:
            start = {} if group else {"offset": OFFSET_BEGINNING}
            consumer.assign([TopicPartition(topic, partition, **start) for partition in unfinished])
            while unfinished:
                message = consumer.poll(TIMEOUT_S)
                assert message is not None, f"reading {topic} from {self.name} timed out"
                if error := message.error():
                    assert error.code() == KafkaError._PARTITION_EOF, f"cannot read {topic}: {error}"
                    unfinished.discard(message.partition())
                else:
                    fields = message.partition(), message.key(), message.value(), message.timestamp()[1]
                    found.append(orders.Order(*fields, tuple(message.headers())))
        return found

    def _consumer(self, group: str) -> closing[Consumer]:
        settings = {
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "auto.offset.reset": "earliest",
        }
        return closing(Consumer({**self._settings, "group.id": group, **settings}))


def install() -> None:
    KAFKA.fetch()
    CONNECT.fetch()


def settings(kafka: Side, streamkeep: Side) -> dict[str, object]:
    values: dict[str, object] = {
        "clusters": "kafka, streamkeep",
        "kafka->streamkeep.enabled": "true",
        "streamkeep->kafka.enabled": "true",
        "topics": "orders",
        "groups": "kafka, streamkeep",
        "sync.group.offsets.enabled": "true",
        "offset.lag.max": 0,
        "plugin.discovery": "service_load",
        "streamkeep.exactly.once.source.support": "enabled",
        "dedicated.mode.enable.internal.rest": "true",
        "listeners": f"http://{reserve_address()}",
    }
    for task in ("sync.group.offsets", "emit.checkpoints", "refresh.groups"):
        values[f"{task}.interval.seconds"] = 2
    for prefix in REPLICATED:
        values[f"{prefix}replication.factor"] = -1
    for side in (kafka, streamkeep):
        values[f"{side.name}.bootstrap.servers"] = side.bootstrap
        values[f"{side.name}.offset.flush.interval.ms"] = 1_000
        values[f"{side.name}.offset.storage.partitions"] = 3
        for prefix in WORKER_TOPICS:
            values[f"{side.name}.{prefix}replication.factor"] = -1
    return values


def check_mirror(trial: Trial, source: Side, target: Side) -> None:
    topic = f"{source.name}.orders"
    trial.wait_until(f"{topic} is complete", lambda: len(target.read(topic)) >= RECORDS)
    orders.assert_copied(topic, target.read(topic), source.written)
    assert target.retention_ms(topic) == RETENTION_MS, f"{topic} did not inherit retention.ms"
    trial.wait_until(
        f"the offsets of group {source.name} are translated", lambda: not target.read(topic, source.name)
    )


def check(trial: Trial) -> str:
    server = Kafka(trial.folder, jvm=trial.jvm)
    trial.cleanup.callback(server.stop)
    server.start()
    kafka = Side("kafka", server.bootstrap, orders.orders(0, RECORDS))
    streamkeep = Side("streamkeep", trial.cluster.kafka_bootstrap, orders.orders(RECORDS, 2 * RECORDS))
    for side in (kafka, streamkeep):
        side.create_orders()
        side.write(side.written)
        trial.wait_until(f"{side.name} accepts a commit", side.commit_all_orders)
    properties = trial.properties("mirrormaker", settings(kafka, streamkeep))
    main = "org.apache.kafka.connect.mirror.MirrorMaker"
    trial.start("mirrormaker", CONNECT.command(main, properties, jvm=trial.jvm))
    trial.wait_until(
        "both mirrored topics exist",
        lambda: kafka.has("streamkeep.orders") and streamkeep.has("kafka.orders"),
    )
    check_mirror(trial, kafka, streamkeep)
    check_mirror(trial, streamkeep, kafka)
    assert streamkeep.has_transactions("kafka.orders"), "MirrorMaker did not write in transactions"
    return (
        f"mirrored {RECORDS:,} records, topic configs and group offsets from Kafka {VERSION} "
        "(in transactions), and the same to Kafka"
    )


MIRRORMAKER = Program("mirrormaker", CONNECT_VERSION, install, check)
