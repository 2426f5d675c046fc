"""Java's share consumer and Kafka's tools for share groups, against the three brokers of `streamctl dev`."""

import asyncio
import re
from pathlib import Path

import pytest

from streamkeep import blocking
from tests.ecosystem.share_groups.history import History
from tests.support.kafka.java import KAFKA
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.timeout(900)  # Each test starts several JVMs.

WORKER = Path(__file__).with_name("share_groups") / "Worker.java"


def test_a_share_group_is_configured_consumed_described_reset_and_deleted(dev, kafka):
    dev.shell(".venv/bin/streamctl topic create shared --partitions 1")
    dev.shell("seq 10 | .venv/bin/streamctl produce shared")
    entity = "--entity-type groups --entity-name sharers"

    kafka("configs", f"{entity} --alter --add-config share.auto.offset.reset=earliest")
    kafka("configs", f"{entity} --alter --add-config share.isolation.level=read_uncommitted", expect=1)
    assert "share.auto.offset.reset=earliest" in kafka("configs", f"{entity} --describe")
    reading = "--topic shared --group sharers --max-messages 4"
    assert kafka("console-share-consumer", reading).split() == ["1", "2", "3", "4"]
    assert re.search(r"sharers +shared +0 +4 +6", kafka("share-groups", "--describe --group sharers"))
    assert re.findall(r"(sharers\S*) +(\w+)", kafka("share-groups", "--list --state")) == [
        ("sharers", "Empty")
    ]
    kafka("share-groups", "--group sharers --topic shared --reset-offsets --to-earliest --execute")
    assert kafka("console-share-consumer", reading).split() == ["1", "2", "3", "4"]
    assert "was successful" in kafka("share-groups", "--delete --group sharers")
    assert "sharers" not in dev.shell(".venv/bin/streamctl queue list")


async def test_javas_consumer_accepts_releases_and_rejects_the_records_of_two_topics(dev, kafka, tmp_path):
    counts = {"accept": [1], "reject": [1], "retry": [1, 2], "release": [1, 2, 3]}
    words, topics, history = [*counts] * 6, ("chores", "errands"), History(tmp_path)
    with blocking.Admin(dev.bootstrap) as admin, blocking.Producer(dev.bootstrap) as producer:
        for topic in topics:
            admin.create_topic(topic, partitions=3)
            for number, word in enumerate(words):
                producer.send(topic, f"{number} {word}".encode(), partition=number % 3)
    configs = "share.auto.offset.reset=earliest,share.delivery.count.limit=3"
    kafka("configs", f"--group doers --alter --add-config {configs}")
    expected = len(topics) * sum(len(counts[word]) for word in words)

    command = KAFKA.command(str(WORKER), dev.kafka_bootstrap, "doers", tmp_path / "java.history", *topics)
    worker = await asyncio.create_subprocess_exec(*command)
    try:
        await until(lambda: history.read() and history.confirmed.total() >= expected, DEADLINE_S)
        members = kafka("share-groups", "--describe --group doers --members")
    finally:
        worker.kill()
        await worker.wait()

    assert "chores:0,1,2" in members and "errands:0,1,2" in members
    assert history.read() == len(topics) * len(words)
    for deliveries in history.deliveries.values():
        assert [each.count for each in deliveries] == counts[words[deliveries[0].number]]
