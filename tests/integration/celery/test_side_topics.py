"""Priorities, the order of queues and far ETAs, as kombu's own classes see them."""

from datetime import UTC, datetime, timedelta

import pytest
from kombu import Connection, Queue

from streamkeep.blocking import Admin, Producer, QueueConsumer
from streamkeep.testing import Cluster
from streamkeep_celery.cluster import close_clusters
from tests.integration.celery.test_channels import JOBS, TOPIC, consume, receive, send
from tests.support.celery_workers import url_of
from tests.support.web_services import until


@pytest.fixture
def cluster():
    with Cluster() as cluster:
        yield cluster
        close_clusters()


@pytest.fixture
def admin(cluster):
    with Admin(cluster.bootstrap) as admin:
        yield admin


@pytest.fixture
def connection(cluster):
    with Connection(url_of(cluster)) as connection:
        yield connection


def one_by_one(connection, received, count):
    for number in range(count):
        receive(connection, received, number + 1)
        received[number].ack()
    return [each.payload for each in received]


def side_topics(admin):
    return {each.name.removeprefix(TOPIC) for each in admin.list_topics() if f"{TOPIC}--" in each.name}


def length(connection):
    return JOBS(connection).queue_declare(passive=True).message_count


def test_a_queue_without_priorities_or_far_etas_has_one_topic(connection, admin):
    for number in range(3):
        send(connection, number, priority=number)
    send(connection, "soon", eta=datetime.now(UTC) + timedelta(minutes=30))
    assert receive(connection, consume(connection)[1], 3) == [0, 1, 2]
    until(lambda: admin.describe_queue(TOPIC).waiting == 1)
    assert side_topics(admin) == set() and length(connection) == 0


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, ["b2", "a1", "a4", "b3", "b9", "a9"]),
        ({"queue_order_strategy": "priority"}, ["b2", "a1", "b3", "a4", "b9", "a9"]),
        ({"queue_order_strategy": "sorted"}, ["a1", "b2", "a4", "b3", "a9", "b9"]),
        ({"priority_steps": list(range(10))}, ["a1", "b2", "b3", "a4", "b9", "a9"]),
    ],
)
def test_the_priority_decides_and_then_the_order_of_the_queues(cluster, options, expected):
    with Connection(url_of(cluster), transport_options=options) as connection:
        for body in ("a9", "a4", "a1", "b9", "b3", "b2"):
            send(connection, body, body[0], priority=int(body[1]))
        _, received = consume(connection, Queue("b"), Queue("a"), prefetch_count=1)
        bodies = one_by_one(connection, received, 6)
    if "queue_order_strategy" in options:
        assert bodies == expected
    else:  # Queues that take turns may begin with either.
        step = 1 if options else 3
        assert [int(each[1]) // step for each in bodies] == [int(each[1]) // step for each in expected]


def test_an_urgent_message_overtakes_those_that_wait_in_a_side_topic(connection, admin):
    for number in range(5):
        send(connection, number, priority=6)
    _, received = consume(connection, prefetch_count=1)
    receive(connection, received, 1)
    send(connection, "urgent")
    until(lambda: admin.describe_queue(TOPIC).leased == 1)
    assert one_by_one(connection, received, 6) == [0, "urgent", 1, 2, 3, 4]


def test_get_count_and_purge_include_the_side_topics(connection):
    for body, priority in (("low", 9), ("lower", 9), ("middle", 3), ("high", 0)):
        send(connection, body, priority=priority)
    send(connection, "far", eta=datetime.now(UTC) + timedelta(days=2))
    assert [JOBS(connection).get(no_ack=True).payload for _ in range(3)] == ["high", "middle", "low"]
    connection.close()
    with connection.clone() as other:
        until(lambda: length(other) <= 2)
        assert JOBS(other).purge() == 2
        assert JOBS(other).get() is None


def test_a_far_eta_waits_with_those_of_its_kind_and_counts_for_no_length(connection, admin):
    for days in (1, 30, 300):
        send(connection, days, eta=datetime.now(UTC) + timedelta(days=days))
    with pytest.raises(ValueError, match="365 days"):
        send(connection, 400, eta=datetime.now(UTC) + timedelta(days=400))
    send(connection, "now")
    assert one_by_one(connection, consume(connection)[1], 1) == ["now"]
    assert side_topics(admin) == {"--eta-days", "--eta-weeks", "--eta-months"}
    until(lambda: all(admin.describe_queue(TOPIC + each).waiting == 1 for each in side_topics(admin)))
    until(lambda: admin.describe_queue(TOPIC).partitions[0].start_offset == 4)
    assert length(connection) == 0


def test_a_move_that_was_cut_short_leaves_one_copy(cluster, connection):
    for number in range(2):
        send(connection, number, priority=9)
    side = f"{TOPIC}--priority-9"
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
    _, received = consume(connection)
    receive(connection, received, 2)
    send(connection, "last", priority=9)
    assert receive(connection, received, 3) == [0, 1, "last"]


def test_a_far_eta_sleeps_in_its_own_topic_while_an_older_worker_is_there(cluster, connection, admin):
    send(connection, "far", eta=datetime.now(UTC) + timedelta(days=2))
    send(connection, "low", priority=9)
    with QueueConsumer(cluster.bootstrap, TOPIC, queue=TOPIC, client_id="celery"):
        assert receive(connection, consume(connection)[1], 1) == ["low"]
        until(lambda: admin.describe_queue(TOPIC).waiting == 1)
    assert side_topics(admin) == set()


def test_a_consumer_finds_the_side_topic_that_another_has_left_behind(cluster, connection, admin):
    _, received = consume(connection, prefetch_count=1)
    send(connection, "first")
    receive(connection, received, 1)
    until(lambda: admin.describe_queue(TOPIC).leased == 1)
    with connection.clone() as other:
        for number in range(2):
            send(other, number, priority=9)
        _, others = consume(other, prefetch_count=1)
        receive(other, others, 1)
    assert sorted(one_by_one(connection, received, 3)[1:]) == [0, 1]
