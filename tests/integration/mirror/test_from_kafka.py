"""Links from Kafka. Streamkeep's Kafka listener stands in for it, unlike in the trial kafka-migration."""

import pytest

from streamkeep import Admin, Consumer, Producer, errors
from streamkeep.mirror import Endpoint, LinkConfig, LinkFileError
from streamkeep.mirror.link import open_source
from streamkeep.mirror.sources.kafka import admin, reading
from streamkeep.mirror.sources.kafka.source import KafkaSource
from streamkeep.testing import Cluster
from streamkeep_broker.kafka.handlers import metadata
from tests.support.mirrors import running
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def clusters():
    with Cluster(kafka=True) as source, Cluster() as destination:
        yield source, destination


def config_of(clusters, topic, *, properties=None, **settings):
    source = Endpoint(f"kafka://{clusters[0].kafka_bootstrap}", kafka=properties or {})
    destination = Endpoint(clusters[1].bootstrap)
    return LinkConfig(name=topic, source=source, destination=destination, topics=(topic,), **settings)


async def contents(cluster, topic):
    """Return the end offset and the committed records of each partition."""
    async with Consumer(cluster.bootstrap, null_headers=True) as consumer:
        partitions = await consumer.partitions_for(topic)
        await consumer.assign(dict.fromkeys(partitions, "earliest"))
        ends = await consumer.end_offsets(partitions)
        records = [
            (each.partition, each.offset, each.key, each.value, each.timestamp_ms, list(each.headers))
            async for each in consumer.records(until=ends)
        ]
    return ends, sorted(records)


async def agree(clusters, topic):
    wanted = await contents(clusters[0], topic)

    async def check():
        assert await contents(clusters[1], topic) == wanted

    await eventually(check)
    return wanted[1]


async def test_records_gaps_settings_and_group_offsets_arrive_as_they_are_in_kafka(clusters):
    async with Admin(clusters[0].bootstrap) as source, Admin(clusters[1].bootstrap) as destination:
        await source.create_topic("orders", partitions=2, settings={"retention_ms": 86_400_000})
        async with Producer(clusters[0].bootstrap, transactional_id="writer") as producer:
            for number, is_committed in enumerate((True, True, False, True, False)):
                transaction = await producer.begin_transaction()
                await transaction.send("orders", b"v%d" % number, key=b"", partition=0, timestamp_ms=number)
                await transaction.send("orders", None, partition=0, headers=[("a", b"1"), ("a", None)])
                await producer.flush()
                await (transaction.commit() if is_committed else transaction.abort())
        await eventually(lambda: delete_before(source, 3))
        await source.alter_group_offsets("billing", {("orders", 0): 6})

        async def has_followed():
            offsets = (await destination.list_group_offsets(["billing"])).values_or_raise()["billing"]
            assert offsets["orders", 0].offset == 6

        async with running(config_of(clusters, "orders", compression="lz4")):
            assert [record[1] for record in await agree(clusters, "orders")] == [3, 4, 9, 10]
            await eventually(has_followed)
            assert (await destination.describe_topic_settings("orders"))["retention_ms"].value == "86400000"
            (topic,) = (await destination.describe_mirror("orders")).topics
            assert (topic.state, topic.lag_records, topic.holes) == ("copying", 0, 0)


@pytest.mark.parametrize("point_end", [1, 2], ids=["inside a batch", "between batches"])
async def test_a_failover_keeps_every_copied_record(clusters, monkeypatch, point_end):
    topic, take_point = f"failover-{point_end}", KafkaSource.take_point

    async def take_early_point(source, topics):
        point = await take_point(source, topics)
        for each in point.topics:
            each.partitions[0].end_offset = each.partitions[0].stable_offset = point_end
        return point

    monkeypatch.setattr(KafkaSource, "take_point", take_early_point)
    async with Admin(clusters[0].bootstrap) as source, Admin(clusters[1].bootstrap) as destination:
        await source.create_topic(topic, partitions=1)
        async with Producer(clusters[0].bootstrap) as producer:
            await (await producer.send_many(topic, [b"a", b"b"]))
            async with running(config_of(clusters, topic)):
                await agree(clusters, topic)
                await producer.send_and_wait(topic, b"c")
                copied = await agree(clusters, topic)
                await eventually(lambda: destination.failover(topic, dry_run=True))
        report = await destination.failover(topic)
    assert (await contents(clusters[1], topic))[1] == copied
    assert [(each.kept_offset, each.saved_records) for each in report.partitions] == [(3, 0)]


async def delete_before(admin, offset):
    (await admin.delete_records({("orders", 0): offset})).values_or_raise()


async def test_a_partition_that_outruns_its_window_loses_and_repeats_nothing_across_a_restart(
    clusters, monkeypatch
):
    monkeypatch.setattr(reading.KafkaReaders, "window_bytes", 50_000)
    monkeypatch.setattr(reading, "ROUND_BYTES", 100_000)
    await clusters[0].aio.create_topic("large")
    for total in (500, 1_000):
        async with Producer(clusters[0].bootstrap) as producer:
            await producer.send_many("large", [b"%1000d" % number for number in range(total - 500, total)])
        async with running(config_of(clusters, "large")):
            assert len(await agree(clusters, "large")) == total


async def test_a_topic_that_is_created_again_in_kafka_does_not_reach_the_old_mirror(clusters):
    async with Admin(clusters[0].bootstrap) as source, Admin(clusters[1].bootstrap) as destination:

        async def create(*values):
            await source.create_topic("again", partitions=1)
            async with Producer(clusters[0].bootstrap) as producer:
                await producer.send_many("again", values)

        async def is_gone():
            (topic,) = (await destination.describe_mirror("again")).topics
            assert (topic.state, topic.detail) == (
                "source-gone",
                "the source topic was deleted and created again",
            )

        await create(b"old")
        async with running(config_of(clusters, "again")):
            copied = await agree(clusters, "again")
            await source.delete_topic("again")
            await create(b"new", b"newer")
            await eventually(is_gone)
        assert (await contents(clusters[1], "again"))[1] == copied


@pytest.mark.parametrize(
    ("properties", "message"),
    [
        ({"sasl.usrname": "x"}, 'No such configuration property: "sasl.usrname"'),
        ({"isolation.level": "read_uncommitted"}, "sets the Kafka property isolation.level itself"),
    ],
)
async def test_invalid_properties_are_named(clusters, properties, message):
    with pytest.raises(LinkFileError, match=message):
        async with open_source(config_of(clusters, "t", properties=properties)):
            pass


async def test_a_kafka_that_lists_no_broker_is_unavailable_and_has_not_lost_its_groups(clusters, monkeypatch):
    """So answers a broker that was fenced for being slow. librdkafka's `describe_cluster` aborts on that."""
    async with open_source(config_of(clusters, "t")) as source:
        before = await source.describe()
        assert await source.share_groups() == []
        with monkeypatch.context() as fenced:
            fenced.setattr(metadata, "endpoints", lambda *_, **__: {})
            with pytest.raises(errors.UnavailableError, match="no broker is listed"):
                await source.share_groups()
            with pytest.raises(errors.UnavailableError):
                await source.take_point([])
        assert (await eventually(source.describe)).cluster_id == before.cluster_id != ""


async def test_a_link_goes_on_when_its_kafka_clients_never_connect_again(clusters, monkeypatch):
    """librdkafka sometimes ends so after a response without brokers. These clients begin so."""
    monkeypatch.setattr(reading, "QUIET_S", 0.5)
    monkeypatch.setattr(admin, "_REACH_TIMEOUT_S", 0.5)
    for module, name in ((admin, "AdminClient"), (reading.kafka, "Consumer")):
        monkeypatch.setattr(module, name, first_without_brokers(getattr(module, name)))
    async with Admin(clusters[0].bootstrap) as source, Producer(clusters[0].bootstrap) as producer:
        await source.create_topic("stranded", partitions=1)
        await (await producer.send("stranded", b"v"))

    async with running(config_of(clusters, "stranded")):
        assert len(await agree(clusters, "stranded")) == 1


def first_without_brokers(client_type):
    changes = [{"bootstrap.servers": ""}]
    return lambda properties: client_type(properties | (changes.pop() if changes else {}))
