"""Real Kafka clients run transactions, whose outcome the SDK reads."""

import aiokafka
import confluent_kafka
import pytest

from streamkeep import blocking
from tests.support.kafka.cluster import InProcessKafkaCluster
from tests.support.waiting import DEADLINE_S


@pytest.fixture(scope="module")
def cluster():
    with InProcessKafkaCluster() as cluster:
        yield cluster


@pytest.fixture
def topic(cluster, request):
    name = request.node.name[-40:]
    cluster.create_topic(name, partitions=2)
    return name


def committed_values(cluster, topic):
    return sorted(each.value for each in cluster.records(topic))


def confluent_producer(cluster, topic):
    options = {"transactional.id": topic, "retry.backoff.ms": 10, "log_level": 0}
    producer = confluent_kafka.Producer({"bootstrap.servers": cluster.kafka_address, **options})
    producer.list_topics(topic, DEADLINE_S)
    producer.init_transactions(DEADLINE_S)
    return producer


def test_librdkafka_commits_and_aborts_records_together_with_offsets(cluster, topic):
    producer = confluent_producer(cluster, topic)
    consumer = confluent_kafka.Consumer({"bootstrap.servers": cluster.kafka_address, "group.id": topic})

    for number in range(6):
        producer.begin_transaction()
        for partition in (0, 1):
            producer.produce(topic, b"%d" % number, partition=partition)
            offsets = [confluent_kafka.TopicPartition(topic, partition, number)]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), DEADLINE_S)
        assert producer.flush(DEADLINE_S) == 0
        (producer.abort_transaction if number % 3 == 2 else producer.commit_transaction)(DEADLINE_S)

    assert committed_values(cluster, topic) == sorted([b"0", b"1", b"3", b"4"] * 2)
    found = consumer.committed([confluent_kafka.TopicPartition(topic, each) for each in (0, 1)], DEADLINE_S)
    assert [each.offset for each in found] == [4, 4]
    consumer.close()


async def test_aiokafka_commits_and_aborts(cluster, topic):
    producer = aiokafka.AIOKafkaProducer(
        bootstrap_servers=cluster.kafka_address, transactional_id=topic, retry_backoff_ms=10
    )
    async with producer:
        for number in range(3):
            await producer.begin_transaction()
            await producer.send_and_wait(topic, b"%d" % number, partition=0)
            await (producer.abort_transaction() if number == 1 else producer.commit_transaction())

    assert committed_values(cluster, topic) == [b"0", b"2"]


def test_an_sdk_producer_fences_a_librdkafka_producer(cluster, topic):
    zombie = confluent_producer(cluster, topic)
    zombie.begin_transaction()
    zombie.produce(topic, b"zombie")
    assert zombie.flush(DEADLINE_S) == 0

    with blocking.Producer(cluster.bootstrap, transactional_id=topic) as successor:
        transaction = successor.begin_transaction()
        transaction.send(topic, b"successor")
        transaction.commit()
    with pytest.raises(confluent_kafka.KafkaException) as caught:
        zombie.commit_transaction(DEADLINE_S)

    assert caught.value.args[0].code() == confluent_kafka.KafkaError._FENCED
    assert committed_values(cluster, topic) == [b"successor"]
