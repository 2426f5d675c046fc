"""Messages of every kind and size reach their queues, unless they have expired."""

import gc
import random
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest
from celery.utils import worker_direct
from kombu import Connection, Exchange, Queue, uuid
from kombu.common import oid_from
from kombu.exceptions import OperationalError

from streamkeep.blocking import Admin
from streamkeep.testing import Cluster
from streamkeep_celery import RefusedError, channel, temporary
from streamkeep_celery.cluster import close_clusters
from tests.support.celery_workers import url_of
from tests.support.documents import TIMEOUT_S
from tests.support.web_services import until

MIB = 1024 * 1024


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def connection(cluster):
    with Connection(url_of(cluster, uuid()[:8])) as connection:
        yield connection
    close_clusters()


def in_another_process(connection):
    """Return a connection that shares no clients or declarations with this one."""
    return connection.clone(transport_options={"producer": {"client_id": uuid()}})


def send(connection, body, routing_key="jobs", **options):
    connection.Producer().publish(body, routing_key=routing_key, **options)


def receive(connection, queue, count=1):
    received = []
    with connection.Consumer([queue], on_message=received.append, no_ack=True):
        while len(received) < count:
            connection.drain_events(timeout=TIMEOUT_S)
    return [each.payload for each in received]


@pytest.mark.parametrize("flags", [{}, {"auto_delete": True}, {"exclusive": True}])
def test_a_message_waits_in_the_queue_that_it_names_whatever_its_properties(connection, flags):
    name = uuid()
    with in_another_process(connection) as other:
        send(other, 1, name, correlation_id="request")
        send(other, 2, name)
        send(other, 3, name, correlation_id="request", reply_to="answers")
    assert receive(connection, Queue(name, **flags), 3) == [1, 2, 3]


@pytest.mark.parametrize("exchange_type", ["direct", "topic", "fanout"])
def test_a_binding_holds_for_all_senders_from_its_declaration(connection, exchange_type):
    queues = [Queue(name, Exchange("orders", exchange_type), "placed") for name in ("billing", "audit")]
    with in_another_process(connection) as other:
        for number, queue in enumerate(queues):
            queue(connection).declare()
            send(other, number, "placed", exchange="orders", delivery_mode="transient")
    assert (receive(connection, queues[0], 2), receive(connection, queues[1])) == ([0, 1], [1])


def test_a_declaration_counts_the_messages(connection):
    assert tuple(Queue("jobs")(connection).queue_declare()) == ("jobs", 0, 0)
    for count in range(1, 6):
        send(connection, count)
        assert Queue("jobs")(connection).queue_declare(passive=count % 2 == 0).message_count == count


def queues_of(cluster, connection):
    """Return the names of the application's topics and work queues, without the transport's own."""
    with Admin(cluster.bootstrap) as admin:
        names = [*(each.name for each in admin.list_topics()), *admin.list_queues()]
    prefix = f"{connection.virtual_host}."
    return sorted(each.removeprefix(prefix) for each in names if each.startswith(prefix) and "._" not in each)


def test_a_temporary_queue_goes_when_it_has_neither_consumers_nor_messages(cluster, connection):
    queue, route = Queue("brief", "feeds", "a", auto_delete=True), {"routing_key": "a", "exchange": "feeds"}
    with in_another_process(connection) as staying:
        consumer = staying.Consumer([queue], on_message=lambda _: None)
        consumer.consume()
        with in_another_process(connection) as leaving:
            leaving.Consumer([queue]).consume()
        assert len(queues_of(cluster, connection)) == 2
        send(connection, "waits", **route)
    with in_another_process(connection) as last:
        assert receive(last, queue) == ["waits"]
    assert queues_of(cluster, connection) == []
    assert connection.connection.cluster.bindings.known() == set()


def test_a_message_that_arrives_just_before_its_queue_is_deleted_stays(cluster, connection, monkeypatch):
    queue, route = Queue("brief", "feeds", "a", auto_delete=True), {"routing_key": "a", "exchange": "feeds"}
    delete_topic = Admin.delete_topic

    def send_and_delete(admin, name):
        monkeypatch.undo()
        send(connection, "late", **route)
        return delete_topic(admin, name)

    with in_another_process(connection) as leaving:
        leaving.Consumer([queue]).consume()
        monkeypatch.setattr(Admin, "delete_topic", send_and_delete)
    send(connection, "later", **route)
    with in_another_process(connection) as last:
        assert receive(last, queue, 2) == ["late", "later"]
    assert queues_of(cluster, connection) == []


def test_a_workers_own_queue_outlasts_it_only_if_it_has_got_tasks(cluster, connection):
    with in_another_process(connection) as worker:
        worker.Consumer([worker_direct("pod@host")]).consume()
    assert queues_of(cluster, connection) == []
    send(connection, "waits", "pod@host", exchange="C.dq2", headers={"task": "work"})
    with in_another_process(connection) as worker:
        assert receive(worker, worker_direct("pod@host")) == ["waits"]
    assert len(queues_of(cluster, connection)) == 2
    with in_another_process(connection) as worker:
        worker.Consumer([worker_direct("next@host")]).consume()
    assert queues_of(cluster, connection) == []


def test_the_queue_of_a_killed_consumer_goes_when_a_later_one_starts(cluster, connection, monkeypatch):
    killed = in_another_process(connection)
    killed.Consumer([Queue("first", auto_delete=True)]).consume()
    killed.default_channel.close()  # It leaves the queue, and does nothing more.
    connection.Consumer([Queue("second", auto_delete=True)]).consume()
    assert set(queues_of(cluster, connection)) == {"first", "second"}  # Its consumer may only be pausing.
    monkeypatch.setattr(temporary, "GRACE_MS", 0)
    connection.Consumer([Queue("third", auto_delete=True)]).consume()
    assert set(queues_of(cluster, connection)) == {"second", "third"}
    killed.close()


@pytest.mark.parametrize(
    ("entity", "name"),
    [
        (Queue("jobs", max_length=1), "max_length"),
        (Queue("jobs", expires=60), "expires"),
        (Queue("jobs", expires=60, auto_delete=True), "expires"),
        (Queue("jobs", queue_arguments={"x-overflow": "reject-publish"}), "x-overflow"),
        (Queue("jobs", Exchange("jobs", arguments={"alternate-exchange": "rest"})), "alternate-exchange"),
        (Queue("jobs", consumer_arguments={"x-priority": 5}), "x-priority"),
    ],
)
def test_an_argument_that_would_be_ignored_is_refused(connection, entity, name):
    with pytest.raises(RefusedError, match=name):
        connection.Consumer([entity]).consume()


@pytest.mark.parametrize("who_says_so", ["message", "sender", "consumer"])
@pytest.mark.parametrize("is_polling", [False, True])
def test_an_expired_message_is_dropped(connection, monkeypatch, who_says_so, is_polling):
    brief = Queue("jobs", message_ttl=600)
    with in_another_process(connection) as other:
        options = {"message": {"expiration": 600}, "sender": {"declare": [brief]}, "consumer": {}}
        send(other, "stale", **options[who_says_so])
    send(connection, "fresh")
    has_expired, delays_ms = channel.envelopes.has_expired, iter([601_000, 0])
    monkeypatch.setattr(
        channel.envelopes,
        "has_expired",
        lambda envelope, sent_ms, now_ms, ttl_ms: has_expired(
            envelope, sent_ms, now_ms + next(delays_ms), ttl_ms
        ),
    )
    queue = (brief if who_says_so == "consumer" else Queue("jobs"))(connection)
    queue.declare()
    if is_polling:
        assert until(lambda: queue.get(no_ack=True)).payload == "fresh"
    else:
        assert receive(connection, queue) == ["fresh"]


def test_a_large_message_is_compressed_and_one_that_cannot_fit_is_refused_with_advice(connection):
    text = "Съешь ещё этих булок. " * 500_000
    send(connection, text)
    for body in (random.Random(1).randbytes(9 * MIB), "x" * 65 * MIB):
        with pytest.raises(RefusedError, match=r"too large .* pass its key") as refusal:
            send(connection, body)
        assert "max_batch_bytes" not in str(refusal.value)
    send(connection, "y" * MIB)
    assert receive(connection, Queue("jobs"), 2) == [text, "y" * MIB]


def test_an_answer_to_a_command_may_have_any_size(connection):
    answers = Queue("mine.reply.celery.pidbox", Exchange("reply.celery.pidbox"), "mine", auto_delete=True)
    answers(connection).declare()
    body = random.Random(1).randbytes(10 * MIB)
    send(connection, body, "mine", exchange="reply.celery.pidbox")
    assert receive(connection, answers) == [body]


def test_the_results_of_an_ended_thread_leave_memory_and_can_still_be_read(connection):
    ended, alive = (Queue(oid_from(each), auto_delete=True) for each in (object, type))
    mailbox_of = connection.connection.declarations.mailbox

    def call(results):
        send(connection, "task", reply_to=results.name, declare=[results])
        send(connection, "early", results.name, correlation_id="1")
        until(lambda: len(mailbox_of(results.name)) == 1)
        return weakref.ref(mailbox_of(results.name))

    kept = call(alive)
    with ThreadPoolExecutor(1) as thread:
        dropped = thread.submit(call, ended).result()
    for each in (ended, alive):
        send(connection, "late", each.name, correlation_id="2")
    until(lambda: len(kept()) == 2)
    gc.collect()
    assert dropped() is None
    assert ended(connection).get(no_ack=True).payload == "early"
    send(connection, "last", ended.name, correlation_id="3")
    assert receive(connection, ended, 2) == ["late", "last"]
    assert ended(connection).get(no_ack=True) is None


def test_a_late_reader_gets_the_results_that_retention_has_left(cluster, connection):
    results = Queue(oid_from(object), auto_delete=True)
    results(connection).declare()
    for body in ("gone", "also gone"):
        send(connection, body, results.name, correlation_id="1")
    with Admin(cluster.bootstrap) as admin:
        admin.delete_records({(f"{connection.virtual_host}._replies", 0): -1}).values_or_raise()
    assert results(connection).get(no_ack=True) is None
    send(connection, "new", results.name, correlation_id="2")
    assert receive(connection, results) == ["new"]


def test_a_declaration_in_an_outage_makes_a_consumer_connect_again_and_a_sender_give_up():
    options = {"producer": {"delivery_timeout_ms": 1_000}}
    with Cluster() as cluster, Connection(url_of(cluster), transport_options=options) as connection:
        Queue("first", "orders")(connection).declare()
        cluster.kill_broker(1)
        attempts = []
        policy = {"errback": lambda *_: attempts.append(1), "max_retries": 1}
        with pytest.raises(connection.connection_errors) as failure:
            send(connection, 1, declare=[Queue("second", "orders")], retry=True, retry_policy=policy)
        assert isinstance(failure.value, OperationalError) and attempts == []
        close_clusters()


def test_a_send_gives_up_after_its_own_timeout():
    with Cluster() as cluster, Connection(url_of(cluster)) as connection:
        send(connection, 1, timeout=TIMEOUT_S)
        cluster.kill_broker(1)
        for name in ("timeout", "confirm_timeout"):
            with pytest.raises(OperationalError, match=r"timeout of 0\.1 s"):
                send(connection, 2, **{name: 0.1})
        close_clusters()
