"""A move to a side topic that is cut short neither loses a task nor repeats it."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
from kombu import Connection

from streamkeep.blocking import Admin, Producer, QueueConsumer
from streamkeep.errors import UnknownGroupError
from streamkeep.testing import Cluster
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_celery import moving, topics
from streamkeep_celery.cluster import close_clusters
from streamkeep_celery.workforce import Workforce
from tests.integration.celery.test_channels import TOPIC, consume, receive, send
from tests.support.celery_workers import url_of
from tests.support.web_services import until


@pytest.fixture
def cluster():
    with Cluster() as cluster:
        yield cluster
        close_clusters()


def copy_only_the_first(cluster, side):
    """Leave two tasks as a worker does that dies between storing its copies and acknowledging them."""
    cluster.create_topic(side, partitions=1, settings={"retain_for": side})
    with (
        QueueConsumer(cluster.bootstrap, TOPIC, queue=TOPIC) as mover,
        Producer(cluster.bootstrap) as producer,
    ):
        first, second = (mover.take(1)[0] for _ in range(2))
        producer.send_and_wait(side, first.value, key=first.id.encode(), timestamp_ms=first.timestamp_ms)
        mover.stop()
        for job in (first, second):
            job.retry(after_ms=0)


@pytest.mark.parametrize("reason", ["unknown workers", "other steps", "almost due"])
def test_a_copied_task_runs_once_even_if_the_next_worker_would_not_move_it(cluster, monkeypatch, reason):
    details, ending, options = {"priority": 9}, "--priority-9", {}
    if reason == "unknown workers":
        monkeypatch.setattr(Workforce, "of", lambda *_: None)
    elif reason == "other steps":
        options = {"priority_steps": [0, 5]}
    else:
        details, ending = {"eta": datetime.now(UTC) + timedelta(days=2)}, "--eta-days"
        monkeypatch.setattr(moving, "ALMOST_DUE", timedelta(days=3))
    with (
        Connection(url_of(cluster), transport_options=options) as connection,
        Admin(cluster.bootstrap) as admin,
    ):
        for number in range(2):
            send(connection, number, **details)
        copy_only_the_first(cluster, TOPIC + ending)
        _, received = consume(connection)

        def is_drained():
            with suppress(TimeoutError):
                connection.drain_events(timeout=0.05)
            for message in received:
                if not message.acknowledged:
                    message.ack()
            found = admin.list_topics(pattern=TOPIC + "(--.*)?")
            try:
                infos = [admin.describe_queue(each.name) for each in found]
            except UnknownGroupError:  # A side topic is being created.
                return False
            return len(received) >= 2 and not any(each.backlog or each.leased for each in infos)

        until(is_drained)
    assert sorted(each.payload for each in received) == [0, 1]


def test_a_task_runs_once_even_if_it_returns_before_its_copy_is_replicated(cluster, monkeypatch, caplog):
    side, advance = TOPIC + "--priority-9", PartitionLog.advance_high_watermark
    unreplicated = {side}
    monkeypatch.setattr(
        PartitionLog,
        "advance_high_watermark",
        lambda log, end: log.topic not in unreplicated and advance(log, end),
    )
    monkeypatch.setattr(topics, "POLLS", 2)
    monkeypatch.setattr(topics, "COPY_TIMEOUT_MS", 500)
    with Connection(url_of(cluster)) as connection, Admin(cluster.bootstrap) as admin:
        send(connection, "moved", priority=9)
        _, received = consume(connection, no_ack=True)
        until(lambda: caplog.text.count("will be tried again") >= 2)
        unreplicated.clear()
        send(connection, "last", queue="jobs--priority-9")  # This write also confirms the earlier ones.
        assert receive(connection, received, 2) == ["moved", "last"]
        until(lambda: (info := admin.describe_queue(TOPIC)).leased + info.waiting + info.backlog == 0)
        assert len(cluster.records(side)) == 2
