"""`streamctl` and the console show a share group, and count only unfinished records as lag."""

import json

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from streamkeep import Admin, blocking, testing
from tests.integration.console.test_health import streamctl, words
from tests.support.console import Visitor, running_console, wait_until

pytestmark = pytest.mark.process

START = ("share.auto.offset.reset", "earliest")
TOPICS = ("mails", "texts")


@pytest.fixture
def cluster():
    """The group `senders` has released the first of ten records in each topic, and rejected the second."""
    with testing.Cluster(kafka=True) as cluster:
        options = {"bootstrap.servers": cluster.kafka_bootstrap}
        entry = ConfigEntry(*START, incremental_operation=AlterConfigOpType.SET)
        admin, resource = (
            AdminClient(options),
            ConfigResource("group", "senders", incremental_configs=[entry]),
        )
        admin.incremental_alter_configs([resource])[resource].result()
        for topic in TOPICS:
            cluster.create_topic(topic, partitions=1)
            with blocking.Producer(cluster.bootstrap) as producer:
                producer.send_many(topic, [b"job"] * 10)
            consume_once(options, topic)
        wait_until(lambda: lags(cluster) == [(topic, 0, 1) for topic in TOPICS])
        yield cluster


def consume_once(options, topic):
    consumer = ShareConsumer(options | {"group.id": "senders", "share.acknowledgement.mode": "explicit"})
    outcomes, messages = {0: AcknowledgeType.RELEASE, 1: AcknowledgeType.REJECT}, []
    try:
        consumer.subscribe([topic])
        wait_until(lambda: messages.extend(consumer.poll(1)) or messages)
        for each in messages:
            consumer.acknowledge(each, outcomes.get(each.offset(), AcknowledgeType.ACCEPT))
        assert not any(consumer.commit_sync().values())
    finally:
        consumer.close()


def data(cluster, *arguments):
    result = streamctl(cluster, *arguments, "-o", "json")
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


def lags(cluster):
    return [
        (it["topic"], it["committed"], it["lag"])
        for it in data(cluster, "group", "lag", "senders")["partitions"]
    ]


def test_the_console_shows_the_lag_before_the_queues_have_committed_offsets(cluster, monkeypatch):
    async def without_offsets(admin, groups, real=Admin.list_group_offsets):
        found = await real(admin, groups)
        for offsets in found.succeeded.values():
            offsets.clear()
        return found

    monkeypatch.setattr(Admin, "list_group_offsets", without_offsets)
    with running_console(cluster.bootstrap) as running:
        page = words(Visitor.by_link(running.console.link.url).get("/groups"))
    assert "1 consumer group with 2 records left" in page


def test_a_share_group_is_shown_with_its_queues_and_can_be_reset_and_deleted(cluster):
    assert [(it["group"], it["type"]) for it in data(cluster, "group", "list")] == [("senders", "share")]
    group = data(cluster, "group", "describe", "senders")
    assert [tuple(each.values()) for each in group["configs"]] == [START]
    assert [(it["acknowledged"], it["discarded"]) for it in group["queues"]] == [(8, 1)] * 2
    queue = data(cluster, "queue", "describe", "senders.share.mails")
    assert (queue["share_group"], queue["partitions"][0]["lag"]) == ("senders", 1)
    assert "no list of dead letters" in streamctl(cluster, "queue", "dead", "senders.share.mails").output
    assert data(cluster, "queue", "redrive", "senders.share.mails")["dead_letters"] == 0
    data(cluster, "queue", "pause", "senders.share.texts")
    assert "the queue is paused" in str(data(cluster, "group", "explain", "senders")["causes"])

    with running_console(cluster.bootstrap) as running:
        visitor = Visitor.by_link(running.console.link.url)
        assert "1 consumer group with 2 records left" in words(visitor.get("/groups"))
        page = words(visitor.get("/group?name=senders"))
        assert "senders.share.mails" in page and " ".join(START) in page
        assert "Share group senders reads mails" in words(visitor.get("/queue?name=senders.share.mails"))

    data(cluster, "group", "reset", "senders", "--shift-by", "6", "--yes")
    wait_until(lambda: lags(cluster) == [(topic, 6, 4) for topic in TOPICS])
    data(cluster, "group", "delete-offsets", "senders", "mails", "--yes")
    assert lags(cluster) == [("texts", 6, 4)]
    with blocking.Admin(cluster.bootstrap) as admin:
        admin.delete_records({("texts", 0): 9}).values_or_raise()
    wait_until(lambda: data(cluster, "group", "describe", "senders")["queues"][0]["expired"] == 3)
    assert "the topic deleted 3 records" in streamctl(cluster, "group", "describe", "senders").output
    data(cluster, "group", "delete", "senders", "--yes")
    assert data(cluster, "group", "list") == data(cluster, "queue", "list") == []
