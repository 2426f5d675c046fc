"""Kafka's clients set `retain_for` as a list, and their groups and Streams applications are waited for."""

import asyncio

import pytest
from confluent_kafka import Consumer, KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from streamkeep.blocking import Admin, Producer
from streamkeep.streams import App
from tests.support.kafka.cluster import InProcessKafkaCluster
from tests.support.waiting import DEADLINE_S, until

NAME = "streamkeep.retain.for"


@pytest.fixture(scope="module")
def cluster():
    with InProcessKafkaCluster(broker_settings={"retention_check_ms": "100"}) as cluster:
        yield cluster


def result(futures):
    (future,) = futures.values()
    return future.result(DEADLINE_S)


@pytest.mark.filterwarnings("ignore:alter_configs has been deprecated")
def test_names_are_appended_and_subtracted_but_never_dropped_by_omission(cluster):
    cluster.create_topic("t", partitions=1, settings={"retain_for": "none"})
    kafka = AdminClient({"bootstrap.servers": cluster.kafka_address})

    def names():
        return result(kafka.describe_configs([ConfigResource("topic", "t")]))[NAME].value

    def change(operation, value):
        entry = ConfigEntry(NAME, value, incremental_operation=AlterConfigOpType[operation])
        result(kafka.incremental_alter_configs([ConfigResource("topic", "t", incremental_configs=[entry])]))
        return names()

    assert change("APPEND", "a, b") == "none,a,b"
    assert change("SUBTRACT", "none,b") == "a"
    for wrong in ("a,,b", "a\tb", "x" * 250, ",".join(map(str, range(33)))):
        with pytest.raises(KafkaException, match="INVALID_CONFIG"):
            change("SET", wrong)
    with pytest.raises(KafkaException, match=f"resets {NAME}"):
        result(kafka.alter_configs([ConfigResource("topic", "t", {"retention.ms": "1"})]))
    assert names() == "a"
    result(kafka.alter_configs([ConfigResource("topic", "t", {NAME: ""})]))
    assert not names()


def test_expired_records_reach_each_kind_of_group_in_turn_and_then_go(cluster):
    settings = {"retention_ms": "1ms", "retain_for": "classic,consumer,copier"}
    cluster.create_topic("old", partitions=1, settings=settings)
    cluster.create_topic("copy", partitions=1)
    with Producer(cluster.bootstrap) as producer:
        producer.send_many("old", [b"x"] * 5).result()
    for protocol in ("classic", "consumer"):
        options = {"group.id": protocol, "group.protocol": protocol, "auto.offset.reset": "earliest"}
        consumer = Consumer({"bootstrap.servers": cluster.kafka_address, **options})
        consumer.subscribe(["old"])
        assert [each.offset() for each in consumer.consume(5, DEADLINE_S)] == list(range(5))
        consumer.close()
    with (
        Producer(cluster.bootstrap, transactional_id="tx") as producer,
        producer.transaction() as transaction,
    ):
        transaction.send("old", b"y")
    with Admin(cluster.bootstrap) as admin:
        admin.alter_topic_settings("old", set={"retain_for": "copier"})
    app = App("copier")
    app.stream("old", value=str).to("copy")
    app.run(cluster.bootstrap, until="end")
    assert len(cluster.records("copy")) == 6
    with Admin(cluster.bootstrap) as admin:
        asyncio.run(until(lambda: admin.list_offsets({("old", 0): "earliest"})["old", 0].offset == 7))
