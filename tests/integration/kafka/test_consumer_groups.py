"""Consumer groups with confluent-kafka, aiokafka and kafka-python, and as streamctl shows them."""

import asyncio
import time

import aiokafka
import confluent_kafka
import kafka
import pytest

from streamkeep.blocking import Admin, Producer
from streamkeep.testing import Cluster
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.support.cli.program import Streamctl
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process

PARTITIONS = 4
ALL = set(range(PARTITIONS))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=3, kafka=True, processes=True) as cluster:
        cluster.create_topic("orders", partitions=PARTITIONS)
        with Producer(cluster.bootstrap) as producer:
            for number in range(5 * PARTITIONS):
                producer.send("orders", b"%d" % number, partition=number % PARTITIONS)
        yield cluster


class Librdkafka:
    """A confluent-kafka consumer that records what it reads, and which partitions it has had to give up."""

    def __init__(self, cluster, group, settings):
        defaults = {
            "bootstrap.servers": cluster.kafka_bootstrap,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "heartbeat.interval.ms": 100,
            "session.timeout.ms": 120_000,
            "fetch.wait.max.ms": 50,
        }
        if settings.get("group.protocol") == "consumer":  # The broker decides these.
            del defaults["heartbeat.interval.ms"], defaults["session.timeout.ms"]
        self.consumer = confluent_kafka.Consumer(defaults | settings)
        self.values, self.revoked = [], []
        self.consumer.subscribe(
            ["orders"], on_revoke=lambda _, gone: self.revoked.extend(each.partition for each in gone)
        )

    @property
    def owned(self):
        return {each.partition for each in self.consumer.assignment()}

    def poll(self):
        for message in self.consumer.consume(100, timeout=0.02):
            assert message.error() is None
            self.values.append(int(message.value()))


@pytest.fixture
def start(cluster, request):
    """Start a consumer in a group that is named after the test. All are closed afterwards."""
    started = []

    def start(settings=None):
        started.append(Librdkafka(cluster, request.node.name, settings or {}))
        return started[-1]

    yield start
    for each in started:
        each.consumer.close()


def poll_until(condition, *consumers):
    deadline = time.monotonic() + DEADLINE_S  # noqa: TID251
    while not condition():
        assert time.monotonic() < deadline  # noqa: TID251
        for each in consumers:
            each.poll()


def describe(cluster, group):
    with Admin(cluster.bootstrap) as admin:
        return admin.describe_groups([group]).values_or_raise()[group]


@pytest.mark.parametrize(
    ("settings", "revoked"),
    [
        ({"partition.assignment.strategy": "range"}, 4),
        ({"partition.assignment.strategy": "cooperative-sticky"}, 2),
        ({"group.protocol": "consumer"}, 2),
    ],
)
def test_a_second_consumer_takes_half_and_resumes_at_the_committed_offsets(start, settings, revoked):
    first = start(settings)
    poll_until(lambda: len(first.values) == 20, first)
    first.consumer.commit(asynchronous=False)
    second = start(settings)
    poll_until(lambda: len(first.owned) == len(second.owned) == 2, first, second)
    assert (first.owned | second.owned, len(first.revoked)) == (ALL, revoked)
    assert [each.offset for each in second.consumer.committed(second.consumer.assignment())] == [5, 5]
    second.consumer.unsubscribe()
    poll_until(lambda: first.owned == ALL, first, second)
    assert (sorted(first.values), second.values) == (list(range(20)), [])


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_static_member_restarts_without_a_rebalance(cluster, start, request, protocol):
    first, second = (start({"group.instance.id": each, "group.protocol": protocol}) for each in "ab")
    poll_until(lambda: len(first.owned) == len(second.owned) == 2, first, second)
    generation, owned = describe(cluster, request.node.name).group_epoch, first.owned
    first.consumer.close()
    successor = start({"group.instance.id": "a", "group.protocol": protocol})
    poll_until(lambda: successor.owned == owned, successor, second)
    assert describe(cluster, request.node.name).group_epoch == generation


def test_a_group_keeps_its_generation_and_offsets_when_its_host_is_killed(cluster, start, request):
    group, consumer = request.node.name, start()
    poll_until(lambda: len(consumer.values) == 20, consumer)
    consumer.consumer.commit(offsets=[confluent_kafka.TopicPartition("orders", 0, 3)], asynchronous=False)
    generation = describe(cluster, group).group_epoch
    cluster.wait_until_in_sync()
    cluster.kill_leader(OFFSETS_TOPIC, partition_of_group(group))
    try:
        (found,) = consumer.consumer.committed(
            [confluent_kafka.TopicPartition("orders", 0)], timeout=DEADLINE_S
        )
        consumer.consumer.commit(asynchronous=False)
        assert (found.offset, consumer.revoked, describe(cluster, group).group_epoch) == (3, [], generation)
    finally:
        cluster.restore()


async def test_aiokafka_and_kafka_python_continue_from_each_others_commits(cluster):
    options = {
        "bootstrap_servers": cluster.kafka_bootstrap,
        "group_id": "mixed",
        "auto_offset_reset": "earliest",
        "enable_auto_commit": False,
        "fetch_max_wait_ms": 50,
    }
    async with aiokafka.AIOKafkaConsumer("orders", **options) as consumer:
        first = [int((await consumer.getone()).value) for _ in range(7)]
        await consumer.commit()

    def read_the_rest():
        consumer = kafka.KafkaConsumer("orders", **options)
        rest = [int(next(consumer).value) for _ in range(13)]
        consumer.commit()
        consumer.close()
        return rest

    assert sorted(first + await asyncio.to_thread(read_the_rest)) == list(range(20))
    assert not (await asyncio.to_thread(describe, cluster, "mixed")).members


def test_streamctl_describes_and_resets_a_classic_group(cluster, start, request, tmp_path):
    streamctl = Streamctl(tmp_path, cluster.bootstrap)
    group, consumer = request.node.name, start({"client.id": "billing"})
    poll_until(lambda: len(consumer.values) == 20, consumer)
    consumer.consumer.commit(
        offsets=[confluent_kafka.TopicPartition("orders", n, 4) for n in ALL], asynchronous=False
    )
    described = streamctl("group", "describe", group, "-o", "json").json
    assert [described[each] for each in ("type", "state", "assignor", "lag")] == [
        "classic:consumer",
        "stable",
        "range",
        4,
    ]
    assert [(each["client"], len(each["partitions"])) for each in described["members"]] == [("billing", 4)]
    consumer.consumer.close()
    streamctl("group", "reset", group, "orders:1", "--to-offset", "3", "--yes")
    streamctl("group", "delete-offsets", group, "orders:0", "--yes")
    successor = start()
    poll_until(lambda: len(successor.values) == 9, successor)
    assert sorted(successor.values) == [0, 4, 8, 12, 13, 16, 17, 18, 19]
