"""A move from Kafka keeps every record, or is refused.

Only Kafka's clients touch the source. Streamkeep's Kafka listener stands in for it, unless REAL_KAFKA is set,
as by `make trial NAME=kafka-migration`.
"""

import asyncio
import os
import signal
from contextlib import closing

import confluent_kafka
import kafka
import pytest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from streamkeep import Admin
from streamkeep.mirror import Endpoint, LinkConfig, MirrorOperationError
from streamkeep.mirror.copying import copier
from streamkeep.mirror.operations import from_kafka, survey
from streamkeep.mirror.sources.kafka import reading, requests
from streamkeep.mirror.sources.kafka.converting import codec_of
from streamkeep.mirror.sources.kafka.reading import record_of
from streamkeep.testing import Cluster
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.records import Codec
from streamkeep_common.seams.real.clock import RealClock
from tests.bench.peers.kafka import Kafka
from tests.support.kafka.java import KAFKA, QUICK_START
from tests.support.mirrors import caught_up, running
from tests.support.waiting import DEADLINE_S, eventually

PAGE = b"/shop/cart/checkout" * 50


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """Kafka's address, and its process id if it is a real one."""
    if "REAL_KAFKA" not in os.environ:
        with Cluster(kafka=True, broker_settings={"compaction_check_ms": "100"}) as cluster:
            yield cluster.kafka_bootstrap, None
        return
    KAFKA.fetch()
    real = Kafka(tmp_path_factory.mktemp("kafka"), jvm=QUICK_START)
    try:
        real.start()
        yield real.bootstrap, real.pids()[0]
    finally:
        real.stop()


@pytest.fixture(scope="module")
def source(server):
    return server[0]


@pytest.fixture(scope="module")
def destination():
    with Cluster(kafka=True) as cluster:
        yield cluster


@pytest.fixture
async def admin(destination, monkeypatch):
    monkeypatch.setattr(from_kafka, "QUIET_S", 0.1)
    async with Admin(destination.bootstrap) as admin:
        yield admin


@pytest.fixture
def link(source, destination):
    def link(topic, configs=None, **settings):
        client = AdminClient({"bootstrap.servers": source})
        client.create_topics([NewTopic(topic, 1, 1, config=configs or {})])[topic].result()
        ends = {"source": Endpoint(f"kafka://{source}"), "destination": Endpoint(destination.bootstrap)}
        return LinkConfig(name=topic, topics=(topic,), groups=(f"{topic}*",), **ends, **settings)

    return link


def write(address, topic, values, *, key=None, timestamp=0, codec="none"):
    producer = confluent_kafka.Producer({"bootstrap.servers": address, "compression.type": codec})
    for value in values:
        producer.produce(topic, value, key, timestamp=timestamp, headers=[("a", b"1"), ("b", None)])
    assert producer.flush(DEADLINE_S) == 0


def read(address, topic):
    options = {"group.id": "unused", "enable.partition.eof": True, "enable.auto.commit": False}
    with closing(confluent_kafka.Consumer({"bootstrap.servers": address} | options)) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, confluent_kafka.OFFSET_BEGINNING)])
        found = []
        while (message := consumer.poll(DEADLINE_S)).error() is None:
            found.append((message.offset(), message.key(), message.value(), message.timestamp()))
        return found


def commit(address, topic, offsets):
    """Like Java's, this client does not end the metadata with a zero byte."""
    with kafka.KafkaAdminClient(bootstrap_servers=address) as client:
        for group, (offset, metadata) in offsets.items():
            committed = {kafka.TopicPartition(topic, 0): kafka.OffsetAndMetadata(offset, metadata, -1)}
            assert set(client.alter_group_offsets(group, committed).values()) == {kafka.errors.NoError}


async def first_commit(address, topic, offsets):
    """Kafka refuses commits until it has created its offsets topic."""

    async def attempt():
        try:
            await asyncio.to_thread(commit, address, topic, offsets)
        except kafka.errors.KafkaError as error:
            raise LookupError from error

    await eventually(attempt)


def configure(address, topic, name, value):
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
    client = AdminClient({"bootstrap.servers": address})
    resource = ConfigResource("topic", topic, incremental_configs=[entry])
    client.incremental_alter_configs([resource])[resource].result()


@pytest.mark.parametrize("codec", ["none", "gzip", "zstd"])
async def test_records_keep_their_codec(source, destination, link, codec):
    config = link(f"codec-{codec}")
    write(source, config.name, [PAGE] * 500, codec=codec)
    async with running(config):
        await caught_up(config)
    with closing(requests.KafkaRequests(Endpoint(f"kafka://{destination.kafka_bootstrap}"))) as client:
        assert codec_of(client.batches_at(TopicPartition(config.name, 0), 250)) == Codec[codec.upper()]


async def test_a_mirror_above_its_size_limit_is_not_promoted_until_the_limit_is_raised(source, admin, link):
    config = link("sized", {"retention.bytes": "100000"}, compression="none")
    write(source, "sized", [PAGE] * 500, codec="zstd")
    async with running(config):
        await caught_up(config)
        assert "more than its retention.bytes" in (await admin.drill(config)).findings[0]
        assert "more than its retention.bytes" in " ".join(
            (await admin.failover("sized", dry_run=True)).warnings
        )
        with pytest.raises(MirrorOperationError, match=r"sized-0 takes \d+ bytes"):
            await admin.switchover(config)
        configure(source, "sized", "retention.bytes", "10000000")
        assert (await eventually(lambda: admin.switchover(config))).topics == ["sized"]


async def test_expired_records_block_a_switchover_only_while_a_group_has_not_read_them(source, admin, link):
    config = link("aged", {"retention.ms": "3600000"})
    write(source, "aged", [b"old"] * 2, timestamp=RealClock().now_ms() - 7_200_000)
    write(source, "aged", [b"new"])
    await first_commit(source, "aged", {"aged-readers": (1, "")})
    async with running(config):
        await caught_up(config)
        with pytest.raises(MirrorOperationError, match="group aged-readers has not read"):
            await admin.switchover(config)
        commit(source, "aged", {"aged-readers": (2, "")})
        assert "older than its retention.ms" in " ".join((await admin.switchover(config)).warnings)


async def test_offsets_keep_metadata_of_any_length_however_many_groups_there_are(
    source, admin, link, monkeypatch
):
    monkeypatch.setattr(requests, "GROUPS_PER_REQUEST", 16)
    config = link("noted")
    write(source, "noted", [b"x"] * 3)
    offsets = {f"noted-{length}": (length % 4, ("abcdéfghij" * 13)[:length]) for length in range(130)}
    await first_commit(source, "noted", offsets)
    async with running(config):
        await caught_up(config)
        await admin.switchover(config)
    found = (await admin.list_group_offsets(offsets)).values_or_raise()
    assert {
        group: (each["noted", 0].offset, each["noted", 0].metadata) for group, each in found.items()
    } == offsets


async def test_a_key_that_kafka_deleted_while_the_link_was_down_blocks_the_switchover(source, admin, link):
    eager = {"segment.ms": "100", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "100"}
    config = link("users", {"cleanup.policy": "compact"} | eager)
    for key in (b"ann", b"bob"):
        write(source, "users", [b"1"], key=key)
    async with running(config):
        await caught_up(config)
    write(source, "users", [None], key=b"ann")

    async def has_forgotten_ann():
        write(source, "users", [b"2"], key=b"bob")
        assert b"ann" not in {key for _, key, *_ in read(source, "users")}

    await eventually(has_forgotten_ann)
    async with running(config):
        await caught_up(config)
        assert "whose key Kafka has deleted" in (await admin.drill(config)).findings[0]
        assert "deleted" in " ".join((await admin.failover("users", dry_run=True)).warnings)
        with pytest.raises(MirrorOperationError, match="records differ in users-0"):
            await admin.switchover(config)
        await admin.delete_topic("users")
        await caught_up(config)
        assert (await eventually(lambda: admin.switchover(config))).topics == ["users"]


async def test_a_drill_proves_a_copy_and_fails_while_the_link_is_down(
    source, destination, admin, link, monkeypatch
):
    config = link("proved", {"message.timestamp.type": "LogAppendTime"})
    producer = confluent_kafka.Producer({"bootstrap.servers": source, "transactional.id": "proved"})
    producer.init_transactions(DEADLINE_S)
    for end in (producer.commit_transaction, producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        producer.produce("proved", b"value", headers=[("a", None)])
        producer.flush(DEADLINE_S)
        end(DEADLINE_S)
    await first_commit(source, "proved", {"proved-readers": (1, "")})
    async with running(config):
        await caught_up(config)
        report = await admin.drill(config)
    assert (report.findings, report.compared_partitions) == ([], 1)
    assert "Describe on the cluster" not in " ".join(report.warnings)
    assert read(destination.kafka_bootstrap, "proved") == read(source, "proved")
    monkeypatch.setattr(survey, "MAX_LAG_S", 0.1)
    monkeypatch.setattr(survey, "FOLLOW_S", 0.1)
    write(source, "proved", [b"late"])
    assert "is not running" in (await admin.drill(config)).findings[0]


async def test_a_record_that_kafka_has_replaced_stops_the_partition_and_blocks_the_switchover(
    source, admin, link, monkeypatch
):
    """After an unclean election or a restore, Kafka has other records at offsets that were copied."""
    config = link("replaced")
    write(source, "replaced", [b"kept", b"new"])
    with monkeypatch.context() as earlier:
        earlier.setattr(reading, "record_of", lambda each: record_of(each)._replace(value=b"kept"))
        async with running(config):
            await caught_up(config)
    with pytest.raises(MirrorOperationError, match="records differ in replaced-0 at offset 1"):
        await admin.switchover(config)
    write(source, "replaced", [b"later"])
    monkeypatch.setattr(copier, "STOPPED_AFTER_S", 0.1)

    async def has_stopped():
        (topic,) = (await admin.describe_mirror("replaced")).topics
        assert "Kafka has another record at offset 1" in topic.stopped.get(0, "")

    async with running(config):
        await eventually(has_stopped)


@pytest.mark.skipif("REAL_KAFKA" not in os.environ, reason="it slows down the process of a real Kafka")
async def test_a_link_waits_out_a_slow_kafka_with_thousands_of_groups(server, admin, link):
    (source, pid), config = server, link("crowded")
    write(source, "crowded", [b"x"] * 3)
    offsets = {f"crowded-{number}": (number % 4, "") for number in range(2_000)}
    await first_commit(source, "crowded", offsets)
    async with running(config):
        for pause_s in (*[0.25] * 60, 7):  # Kafka runs for 2 % of the time, and then outlasts a timeout.
            os.kill(pid, signal.SIGSTOP)
            try:
                await asyncio.sleep(pause_s)
            finally:
                os.kill(pid, signal.SIGCONT)
            await asyncio.sleep(0.005)
        await caught_up(config)
        await admin.switchover(config)
    found = (await admin.list_group_offsets(offsets)).values_or_raise()
    assert {group: (each["crowded", 0].offset, "") for group, each in found.items()} == offsets
