"""Each message that the troubleshooting page quotes is provoked, and the remedies work.

A case makes the mistakes of one section, and yields what the user sees.
"""

from __future__ import annotations

import asyncio
import re
import socket
import subprocess
import sys
import time

import confluent_kafka
import pytest

import streamkeep
from streamkeep import Acl
from streamkeep.blocking import Admin, Client, Consumer, Producer, QueueConsumer
from streamkeep.security import Password, Tls
from streamkeep.serializers import JSON, STR
from streamkeep.serializers.registry import RegistrySerializer
from streamkeep.testing import Cluster
from tests.support.documents import ROOT
from tests.support.waiting import DEADLINE_S, growing_timeouts

pytestmark = pytest.mark.process

INTRODUCTION, *SECTIONS = (ROOT / "docs/guides/troubleshooting.md").read_text().split("\n## ")
QUOTES = {
    section.partition("\n")[0]: "".join(re.findall(r"^```\w*\n(.*?)^```", section, re.M | re.S)).splitlines()
    for section in SECTIONS
}
CASES = {}


def case(heading):
    return lambda function: CASES.setdefault(heading, function)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True, kafka=True, registry=True) as cluster:
        yield cluster


def test_the_page_quotes_nothing_outside_its_sections_and_each_has_a_case():
    assert "```" not in INTRODUCTION and list(QUOTES) == list(CASES)


@pytest.mark.parametrize("heading", QUOTES)
def test_each_quoted_message_is_provoked(heading, cluster, caplog):
    seen = [*(CASES[heading](cluster) or ()), *caplog.messages]
    for quote in QUOTES[heading]:
        pattern = ".*".join(map(re.escape, quote.split("...")))
        assert any(re.match(pattern, message) for message in seen), f"{quote!r} is not among {seen}"


def test_a_hidden_topic_fails_exactly_like_a_missing_one_and_both_mention_acls():
    with Cluster(secure=True) as cluster, Admin(cluster.bootstrap, tls=cluster.tls) as owner:
        cluster.create_topic("hidden")
        owner.create_user("ann", "a long password")
        owner.add_acls([Acl("User:ann", "all", "topic", "absent")])
        login = {"tls": Tls(ca_file=cluster.tls.ca_file), "credentials": Password("ann", "a long password")}
        with Client(cluster.bootstrap, **login) as client, Admin(client) as admin, Consumer(client) as reader:
            for call in (
                lambda topic: send(client, topic),
                reader.partitions_for,
                admin.describe_topic,
                admin.delete_topic,
                lambda topic: admin.add_partitions(topic, 2),
            ):
                (message,) = {failure(call, name).replace(name, "") for name in ("hidden", "absent", "other")}
                assert "create the topic" in message and "ACLs" in message


def failure(call, *arguments, **options):
    """Return the last line of the traceback, without the error's module."""
    with pytest.raises(Exception) as raised:
        call(*arguments, **options)
    return f"{raised.type.__name__}: {raised.value}"


def failure_in_time(call, cause):
    """Like `failure`, for a call that takes a timeout, which must suffice to learn the cause."""
    messages = (failure(call, round(timeout_s * 1000)) for timeout_s in growing_timeouts(0.5))
    return next(message for message in messages if cause in message)


def send(cluster, topic, value=b"tea", key=None, **options):
    with Producer(getattr(cluster, "bootstrap", cluster), **options) as producer:
        return producer.send(topic, value, key=key).result()


def python(program):
    """Run a program, and return the last line that it wrote."""
    run = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "timeout": DEADLINE_S}
    return subprocess.run([sys.executable, "-c", program], check=False, **run).stdout.splitlines()[-1]


def without(module):
    return f"import sys; sys.modules[{module!r}] = None\n"


def closed_port():
    holder = socket.socket()
    holder.bind(("127.0.0.1", 0))
    return holder


@case("No coordinator answers")
def wrong_address(cluster):
    def send_to(address, timeout_ms=30_000):
        with Client(address, request_timeout_ms=timeout_ms) as client:
            send(client, topic)

    topic = cluster.topic()
    with closed_port() as closed:
        yield failure_in_time(lambda ms: send_to(f"127.0.0.1:{closed.getsockname()[1]}", ms), "refused")
    yield failure_in_time(lambda ms: send_to(cluster.kafka_bootstrap, ms), "port for Kafka's clients")
    with Admin(cluster.bootstrap) as admin:
        (broker,) = admin.describe_cluster().brokers
    yield failure(send_to, broker.address)
    send_to(cluster.bootstrap)


@case("Topics can be listed, but sending times out")
def unreachable_broker(_):
    def create(timeout_ms):
        with Admin(hidden.bootstrap, request_timeout_ms=timeout_ms) as admin:
            topics.append(f"orders-{timeout_ms}")
            admin.create_topic(topics[-1], partitions=1)

    with closed_port() as closed:
        address, topics = f"127.0.0.1:{closed.getsockname()[1]}", []
        with Cluster(processes=True, broker_settings={"advertised": address}) as hidden:
            yield failure_in_time(create, address)
            yield failure_in_time(lambda ms: send(hidden, topics[-1], delivery_timeout_ms=ms), address)


@case("A Kafka client cannot connect")
def kafka_client_on_the_port_of_the_sdk(cluster):
    errors, topic = [], cluster.topic()
    lost = confluent_kafka.Producer({"bootstrap.servers": cluster.bootstrap, "error_cb": errors.append})
    for timeout_s in growing_timeouts(0.1):
        lost.poll(timeout_s)
        if any(error.code() == confluent_kafka.KafkaError._ALL_BROKERS_DOWN for error in errors):
            break
    yield from (error.str() for error in errors)
    producer = confluent_kafka.Producer({"bootstrap.servers": cluster.kafka_bootstrap})
    producer.produce(topic, b"tea")
    assert producer.flush(DEADLINE_S) == 0 and len(cluster.records(topic)) == 1


@case("ModuleNotFoundError: an extra is missing")
def missing_extra(_):
    yield python(without("fastavro") + "import streamkeep.serializers.registry")
    yield python(without("msgspec") + "import streamkeep.streams")


@case("UnknownTopicError: the topic does not exist")
def missing_topic(cluster):
    yield failure(send, cluster, "missing")
    send(cluster, cluster.create_topic("missing"))


@case("TypeError: a value must be bytes or None")
def no_serializer(cluster):
    order = (cluster, cluster.topic(), {"item": "tea"})
    yield failure(send, *order)
    yield failure(send, *order, key="ann", value_serializer=JSON)
    send(*order, key="ann", key_serializer=STR, value_serializer=JSON)


@case("RuntimeError: not started, or another event loop")
def wrong_loop(cluster):
    topic, producer = cluster.topic(), streamkeep.Producer(cluster.bootstrap)
    with asyncio.Runner() as first:
        yield failure(first.run, producer.send(topic, b"tea"))
        first.run(producer.start())
        first.run(producer.send_and_wait(topic, b"tea"))
        yield failure(asyncio.run, producer.send(topic, b"tea"))
        first.run(producer.close())


@case("RuntimeError: this process was forked")
def fork(cluster):
    program = f"""
import multiprocessing
from streamkeep.blocking import Producer
with Producer({cluster.bootstrap!r}) as producer:
    send = lambda: print(producer.send_and_wait({cluster.topic()!r}, b"tea").offset, flush=True)
    send()
    child = multiprocessing.get_context("fork").Process(target=send)
    child.start()
    child.join()
"""
    assert python(program) == "1"
    yield python(without("h2") + program)


@case("A consumer receives nothing")
def nothing_to_read(cluster):
    def read(group, **options):
        with Consumer(cluster.bootstrap, group=group, **options) as consumer:
            consumer.subscribe([topic, "misspelled"])
            values = [record.value for record in consumer.records(until=consumer.end_offsets([(topic, 0)]))]
            consumer.commit()
            return values

    topic = cluster.topic()
    send(cluster, topic)
    assert [read("first"), read("first"), read("new")] == [[b"tea"], [], [b"tea"]]
    with Producer(cluster.bootstrap, transactional_id="open") as producer, producer.transaction() as tx:
        tx.send(topic, b"pot").result()
        send(cluster, topic, b"cup")
        assert read("first") == []
        assert read("new", isolation="read_uncommitted") == [b"pot", b"cup"]
    assert read("first") == [b"pot", b"cup"]


@case("RecordDecodeError: the value is not JSON")
def other_format(cluster):
    topic = cluster.topic()
    send(cluster, topic, b"tea")
    send(cluster, topic, b'"tea"')
    with Consumer(cluster.bootstrap, value_serializer=JSON) as consumer:
        consumer.assign({(topic, 0): 0})
        yield failure(next, consumer)
        assert next(consumer).value == "tea"


@case("UnknownMemberError, and records arrive twice")
def slow_member(cluster):
    topic = cluster.topic()
    send(cluster, topic)
    with Consumer(cluster.bootstrap, group="slow", max_processing_ms=1_000) as consumer:
        consumer.subscribe(topic)
        first = next(consumer)
        with Admin(cluster.bootstrap) as admin:
            for wait_s in growing_timeouts(0.1):
                if not admin.describe_groups(["slow"])["slow"].members:
                    break
                time.sleep(wait_s)
        yield failure(consumer.commit)
        assert next(consumer).offset == first.offset


@case("A job runs again and again, or disappears")
def failing_job(cluster):
    def fail(job):
        attempts.append(job.id)
        if len(attempts) == 10:
            queue.stop()
        raise KeyError("cents")

    topic, attempts = cluster.topic(), []
    send(cluster, topic)
    with QueueConsumer(cluster.bootstrap, topic, queue="failing", backoff_ms=1, max_backoff_ms=1) as queue:
        queue.run(fail)
    assert len(cluster.wait_for_records("failing.dead", 1, timeout_s=DEADLINE_S)) == 1
    with Admin(cluster.bootstrap) as admin:
        admin.redrive_queue("failing")
    (job,) = cluster.run_jobs(topic, lambda _: None, queue="failing", timeout_s=DEADLINE_S)
    assert attempts == [job.id] * 10


@case("ProducerFencedError: another producer took over")
def shared_transactional_id(cluster):
    def write_beside(own_id, other_id):
        with (
            Producer(cluster.bootstrap, transactional_id=own_id) as producer,
            Producer(cluster.bootstrap, transactional_id=other_id),
            producer.transaction() as tx,
        ):
            tx.send(cluster.topic(), b"tea")

    yield failure(write_beside, "shop", "shop")
    write_beside("shop-1", "shop-2")


@case("The schema is incompatible with an earlier schema")
def new_field(cluster):
    def send_with(*fields):
        schema = {"type": "record", "name": "Order", "fields": list(fields)}
        serializer = RegistrySerializer(cluster.registry_url, f"{topic}-value", schema)
        send(cluster, topic, {field["name"]: "x" for field in fields}, value_serializer=serializer)

    topic, item, note = (
        cluster.topic(),
        {"name": "item", "type": "string"},
        {"name": "note", "type": "string"},
    )
    send_with(item)
    yield failure(send_with, item, note)
    send_with(item, note | {"default": ""})


@case("AuthenticationFailedError or AuthorizationFailedError")
def secured(_):
    with Cluster(secure=True) as cluster, Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        topic, tls = cluster.topic(), Tls(ca_file=cluster.tls.ca_file)
        for user, operation in ("reader", "read"), ("writer", "write"), ("stranger", None):
            admin.create_user(user, "a long password")
            if operation:
                admin.add_acls([Acl(f"User:{user}", operation, "topic", topic)])
        yield failure(send, cluster, topic)
        yield failure(send, cluster, topic, tls=Tls())
        yield failure(send, cluster, topic, tls=tls)
        yield failure(send, cluster, topic, tls=tls, credentials=Password("writer", "another"))
        yield failure(send, cluster, topic, tls=tls, credentials=Password("reader", "a long password"))
        hidden = failure(send, cluster, topic, tls=tls, credentials=Password("stranger", "a long password"))
        assert hidden.startswith("UnknownTopicError")
        send(cluster, topic, tls=tls, credentials=Password("writer", "a long password"))
