"""A mirror topic as Kafka clients and streamctl see it, from its first copy to after its promotion."""

import asyncio

import confluent_kafka
import kafka
import pytest

from streamkeep import Admin, Client
from streamkeep._cluster.connections import Purpose
from streamkeep.admin.mirror_topics import alter_mirrors, create_mirror
from streamkeep.testing import Cluster
from streamkeep_common.methods import MIRROR_APPEND
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange, NewTopic
from streamkeep_proto.v1.metadata_pb2 import CUT_RESTART, TOPIC_MIRROR, TOPIC_WRITABLE
from streamkeep_proto.v1.mirroring_pb2 import MirrorAppendRequest, MirrorStart
from tests.simulated.mirror_topics.mirror import Writer, compacted, eventually, frame, marker
from tests.support.cli.program import Streamctl
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process

END = 10_000_000
COPIED = {105: b"compacted", 110: b"plain", 112: b"committed"}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(kafka=True) as cluster:
        yield cluster


async def copy(bootstrap, name, producer_id=1):
    """Create a mirror in which a copied producer with this id has written its first batch."""
    async with Client(bootstrap) as client:
        cut = {"offset": 100, "kind": CUT_RESTART}
        change = MirrorChange(state=TOPIC_MIRROR, link="east-west", peer_cluster_id="east", cuts=[cut])
        topic = await create_mirror(client, NewTopic(name=name, partitions=1, mirror=change))
        await Admin(client).wait_until_ready(name)
        (address,) = (await Admin(client).broker_addresses()).values()

        async def subscribe():
            writer = Writer(client.connections.channel(address, Purpose.PRODUCE).open(MIRROR_APPEND))
            start = MirrorStart(subscription=1, topic_id=topic.topic_id, mirror_version=1)
            await writer.stream.send(MirrorAppendRequest(start=[start]))
            await writer.result()
            return writer

        writer = await eventually(subscribe)
        await writer.push(compacted(100, 110, 105, b"k", b"compacted"))
        await writer.push(frame(110, b"plain", producer_id=producer_id, sequence=0))
        await writer.push(frame(111, b"aborted", producer_id=2, sequence=0, transactional=True))
        await writer.push(frame(112, b"committed", producer_id=3, sequence=0, transactional=True))
        await writer.push(
            marker(113, 2, 1, commit=False) + marker(114, 3, 1, commit=True), skip_to_offset=END
        )
        writer.stream.cancel()
        return topic.topic_id


async def promote(bootstrap, topic_id):
    async with Client(bootstrap) as client:
        promotions = [{"offset": END}]
        change = MirrorChange(
            topic_id=topic_id, expected_version=1, state=TOPIC_WRITABLE, promotions=promotions
        )
        await alter_mirrors(client, [change])


def read(cluster, name):
    settings = {"bootstrap.servers": cluster.kafka_bootstrap, "group.id": name, "enable.partition.eof": True}
    consumer = confluent_kafka.Consumer(settings)
    try:
        consumer.assign([confluent_kafka.TopicPartition(name, 0, confluent_kafka.OFFSET_BEGINNING)])
        found = {}
        while not (message := consumer.poll(DEADLINE_S)).error():
            found[message.offset()] = message.value()
        assert message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF
        return found
    finally:
        consumer.close()


def send(producer, name, value):
    """Return the offset that the record got, or the error with which it failed."""
    reports = []
    producer.produce(
        name, value, on_delivery=lambda error, message: reports.append(error or message.offset())
    )
    producer.flush(DEADLINE_S)
    return reports[0]


def test_kafka_clients_read_a_mirror_and_can_write_only_after_its_promotion(cluster):
    topic_id = asyncio.run(copy(cluster.bootstrap, "orders"))
    assert read(cluster, "orders") == COPIED
    producer = confluent_kafka.Producer(
        {"bootstrap.servers": cluster.kafka_bootstrap, "enable.idempotence": True}
    )
    assert send(producer, "orders", b"early").code() == confluent_kafka.KafkaError.POLICY_VIOLATION
    other = kafka.KafkaProducer(bootstrap_servers=cluster.kafka_bootstrap)
    with pytest.raises(kafka.errors.PolicyViolationError):
        other.send("orders", b"early").get(DEADLINE_S)
    other.close()
    asyncio.run(promote(cluster.bootstrap, topic_id))

    async def write():
        assert await asyncio.to_thread(send, producer, "orders", b"new") == END

    asyncio.run(eventually(write))
    assert read(cluster, "orders") == {**COPIED, END: b"new"}


def test_a_kafka_producer_is_not_taken_for_a_copied_producer_with_its_id(cluster):
    async def producer_id():
        async with Admin(cluster.bootstrap) as admin:
            (described,) = (await admin.describe_producers("scratch", 0)).producers
            return described.producer_id

    cluster.create_topic("scratch", partitions=1)
    producer = confluent_kafka.Producer(
        {"bootstrap.servers": cluster.kafka_bootstrap, "enable.idempotence": True}
    )
    assert send(producer, "scratch", b"x") == 0
    topic_id = asyncio.run(copy(cluster.bootstrap, "colliding", asyncio.run(producer_id())))
    asyncio.run(promote(cluster.bootstrap, topic_id))

    async def wait_for_promotion():
        async with Admin(cluster.bootstrap) as admin:
            await admin.wait_until_ready("colliding")

    asyncio.run(wait_for_promotion())
    assert send(producer, "colliding", b"new") == END
    assert read(cluster, "colliding") == {**COPIED, END: b"new"}


def test_streamctl_shows_the_state_of_a_topic_and_why_it_cannot_be_written(cluster, tmp_path):
    asyncio.run(copy(cluster.bootstrap, "payments"))
    cluster.create_topic("local")
    streamctl = Streamctl(tmp_path, cluster.bootstrap)
    described = streamctl("topic", "describe", "payments", "-o", "json").json
    assert (described["state"], described["link"], described["peer_cluster_id"]) == (
        "mirror",
        "east-west",
        "east",
    )
    assert b"east-west" in streamctl("topic", "describe", "payments").out
    plain = streamctl("topic", "describe", "local", "-o", "json").json
    assert (plain["state"], plain["link"], plain["origin_id"]) == ("writable", None, plain["id"])
    assert "read-only mirror" in streamctl.produce("payments", b"x\n", expect=1).err
