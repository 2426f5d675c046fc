"""The transport as kombu's own classes use it, on a cluster in this process."""

from datetime import UTC, datetime, timedelta

import pytest
from kombu import Connection, Exchange, Queue
from kombu.exceptions import ChannelError, ContentDisallowed, OperationalError

from streamkeep.blocking import Admin, Jobs, Producer, QueueConsumer
from streamkeep.testing import Cluster
from streamkeep_celery.cluster import close_clusters
from tests.support.celery_workers import url_of
from tests.support.documents import TIMEOUT_S
from tests.support.ports import reserve_address
from tests.support.web_services import until

JOBS = Queue("jobs", Exchange("jobs"), "jobs")
TOPIC = "celery.jobs"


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


def send(connection, body, queue="jobs", eta=None, **options):
    headers = {"task": "work", "id": str(body), "eta": eta and eta.isoformat()}
    connection.Producer().publish(body, routing_key=queue, headers=headers, **options)


def consume(connection, *queues, **options):
    received = []
    consumer = connection.Consumer(list(queues or [JOBS]), on_message=received.append, **options)
    consumer.consume()
    return consumer, received


def receive(connection, received, count):
    while len(received) < count:
        connection.drain_events(timeout=TIMEOUT_S)
    return [each.payload for each in received]


def test_the_first_task_creates_a_queue_whose_topic_waits_for_it(connection, admin):
    send(connection, 1)
    assert admin.describe_topic_settings(TOPIC)["retain_for"].value == TOPIC
    until(lambda: JOBS(connection).queue_declare(passive=True).message_count == 1)
    with pytest.raises(ChannelError, match="NOT_FOUND"):
        Queue("other")(connection).queue_declare(passive=True)


def test_a_topic_that_may_delete_tasks_is_reported(cluster, connection, caplog):
    cluster.create_topic(TOPIC, settings={"retain_for": "audit"})
    consume(connection)
    assert f"topic alter {TOPIC} --set retain_for=audit,{TOPIC}" in caplog.text


def test_queues_share_the_prefetch_count(connection):
    for number in range(3):
        send(connection, number)
        send(connection, number, "others")
    _, received = consume(connection, JOBS, Queue("others"), prefetch_count=2)
    receive(connection, received, 2)
    with pytest.raises(TimeoutError):
        connection.drain_events(timeout=0.2)
    for number in range(4):
        received[number].ack()
        receive(connection, received, number + 3)
    assert sorted(each.payload for each in received) == [0, 0, 1, 1, 2, 2]


def test_each_outcome_reaches_the_queue_also_after_the_consumer_is_cancelled(connection, admin):
    for number in range(4):
        send(connection, number)
    consumer, received = consume(connection)
    assert receive(connection, received, 4) == [0, 1, 2, 3]
    received[0].requeue()
    assert receive(connection, received, 5)[4] == 0
    assert [each.delivery_info["redelivered"] for each in received] == [False] * 4 + [True]
    consumer.cancel()
    received[1].ack()
    received[2].reject()
    connection.close()
    info = admin.describe_queue(TOPIC)
    assert (info.acknowledged, info.dead, info.waiting, list(info.members)) == (1, 1, 2, [])


def test_a_record_that_is_no_message_becomes_a_dead_letter_and_stops_nothing(cluster, connection, admin):
    send(connection, 1)
    with Producer(cluster.bootstrap) as producer:
        for value in (None, b"\xff", b"[]", b'{"body": 1, "properties": {}}'):
            producer.send_and_wait(TOPIC, value)
    send(connection, 2)
    assert receive(connection, consume(connection)[1], 2) == [1, 2]
    until(lambda: admin.describe_queue(TOPIC).dead == 4)


def test_a_content_type_that_is_not_accepted_is_never_loaded(connection):
    send(connection, 1, serializer="pickle")
    _, received = consume(connection, accept=["json"])
    with pytest.raises(ContentDisallowed):
        receive(connection, received, 1)


def test_purge_drops_ready_and_later_tasks_while_a_worker_runs(connection, admin):
    assert JOBS(connection).purge() == 0
    for number in range(3):
        send(connection, number)
    send(connection, "later", eta=datetime.now(UTC) + timedelta(seconds=1))
    _, received = consume(connection, prefetch_count=1)
    receive(connection, received, 1)
    until(lambda: JOBS(connection).queue_declare(passive=True).message_count == 3)
    assert JOBS(connection).purge() == 3
    until(lambda: JOBS(connection).queue_declare(passive=True).message_count == 0)
    send(connection, "next", eta=datetime.now(UTC) + timedelta(seconds=1))
    received[0].ack()
    assert receive(connection, received, 2) == [0, "next"]


def test_a_deleted_topic_is_created_again(connection, admin):
    send(connection, 1)
    _, received = consume(connection)
    receive(connection, received, 1)
    admin.delete_topic(TOPIC)
    with pytest.raises(connection.recoverable_connection_errors):
        connection.drain_events(timeout=TIMEOUT_S)
    connection.collect()
    send(connection, 2)
    assert JOBS(connection).get(no_ack=True).payload == 2


def test_an_unbound_queue_gets_no_more_messages_from_any_process(connection):
    news = Queue("news", Exchange("feeds", "topic"), "news.*")
    consume(connection, news)[0].cancel()
    news(connection).unbind_from(news.exchange, "news.*")
    connection.close()
    close_clusters()
    with connection.clone() as other, pytest.raises(OperationalError, match="no queue is bound"):
        send(other, 1, "news.local", exchange="feeds")


@pytest.mark.parametrize("exchange_type", ["direct", "topic", "fanout"])
def test_a_retry_finds_the_route_that_only_its_caller_has_declared(connection, exchange_type):
    news = Queue("news", Exchange("feeds", exchange_type), "local")
    send(connection, 1, "local", exchange="feeds", declare=[news])
    connection.close()
    close_clusters()
    with connection.clone() as worker:
        send(worker, 2, "local", exchange="feeds")
        assert receive(worker, consume(worker, Queue("news"))[1], 2) == [1, 2]


def test_purge_counts_the_tasks_that_have_only_just_been_sent(connection):
    for _ in range(3):
        send(connection, "now")
        send(connection, "later", eta=datetime.now(UTC) + timedelta(hours=1))
        assert JOBS(connection).purge() == 2


def test_purge_does_not_count_the_tasks_that_an_earlier_purge_has_deleted(connection):
    for count in (5, 0, 1, 0):
        for number in range(count):
            send(connection, number)
        assert JOBS(connection).purge() == count


def test_an_absent_cluster_is_an_error_that_kombu_retries():
    with Connection(f"streamkeep://{reserve_address()}", connect_timeout=0.1) as connection:
        attempts = []
        with pytest.raises(OperationalError):
            connection.ensure_connection(lambda *_: attempts.append(1), max_retries=1, interval_start=0)
    close_clusters()
    assert attempts == [1]


def test_a_send_that_has_timed_out_is_not_repeated(cluster):
    options = {"producer": {"delivery_timeout_ms": 1_000}}
    with Connection(url_of(cluster), transport_options=options) as connection:
        send(connection, 1)
        cluster.kill_broker(1)
        attempts = []
        with pytest.raises(OperationalError, match="not acknowledged"):
            send(connection, 2, retry=True, retry_policy={"errback": lambda *_: attempts.append(1)})
    assert attempts == []


def test_jobs_from_several_takes_are_settled_together(cluster, admin):
    topic = cluster.topic()
    with Producer(cluster.bootstrap) as producer, QueueConsumer(cluster.bootstrap, topic, queue="q") as queue:
        producer.send_many(topic, [b"a", b"b", b"c", b"d"]).result()
        first, second, third = (queue.take(1)[0] for _ in range(3))
        Jobs.of([first, third, first]).ack()
        assert admin.describe_queue("q").acknowledged == 2
        with QueueConsumer(cluster.bootstrap, topic, queue="r") as other:
            for wrong in ([], [second, other.take(1)[0]]):
                with pytest.raises(ValueError, match="one queue consumer"):
                    Jobs.of(wrong)
