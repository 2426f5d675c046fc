"""The test kit runs a queue's waiting jobs in the test's own thread, and the sender can know their ids."""

import threading
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

import streamkeep
from streamkeep.blocking import (
    Admin,
    PauseQueue,
    Postpone,
    Producer,
    ProducerInterceptor,
    QueueConsumer,
    Reject,
)
from streamkeep.errors import JobIdUnknownError
from streamkeep.serializers import JSON, STR
from streamkeep.testing import Cluster, ClusterError

DAY = timedelta(days=1)


@pytest.fixture
def cluster():
    with Cluster() as cluster:
        cluster.create_topic("t", partitions=2)
        yield cluster


def send(cluster, values, **arguments):
    with Producer(cluster.bootstrap) as producer:
        producer.send_many("t", values, **arguments).result()


def run(cluster, handler=lambda job: None, **options):
    return [job.value for job in cluster.run_jobs("t", handler, queue="q", **options)]


def test_each_job_runs_once_in_the_calling_thread_and_later_ones_run_last(cluster):
    events = []

    @contextmanager
    def around(job):
        events.append(threading.current_thread())
        yield

    assert run(cluster) == []
    send(cluster, [b"third", b"second", b"first"], due=[3 * DAY, DAY, None])
    assert run(cluster, around=around) == [b"first", b"second", b"third"]
    assert events == [threading.current_thread()] * 3
    assert run(cluster) == []


def test_jobs_that_wait_at_the_broker_run_too_and_keys_keep_their_order(cluster):
    definition = {"order": "key", "delay_ms": 3_600_000}
    send(cluster, [b"1", b"2", b"3"], keys=[b"k"] * 3, due=[2 * DAY, DAY, None])
    assert run(cluster, **definition) == [b"1", b"2", b"3"]


def test_a_job_that_a_worker_has_postponed_runs_once_the_worker_has_left(cluster):
    send(cluster, [b"later", b"now"], due=[DAY, None], partition=0)
    with QueueConsumer(cluster.bootstrap, "t", queue="q") as worker:
        worker.take(1).ack()
        with pytest.raises(ClusterError, match="has a worker"):
            run(cluster)
    assert run(cluster) == [b"later"]


def test_what_a_handler_sends_or_postpones_is_left_for_the_next_call(cluster):
    def handler(job):
        if job.value == b"parent":
            with Producer(cluster.bootstrap) as producer:
                producer.send("t", b"child", due=DAY)
            raise Postpone(after_ms=60_000)

    send(cluster, [b"parent"])
    assert run(cluster, handler) == [b"parent"]
    assert run(cluster) == [b"parent", b"child"]


def test_jobs_wait_neither_for_a_rate_nor_for_a_handlers_pause(cluster):
    def handler(job):
        if job.value == b"refused":
            raise PauseQueue(after_ms=3_600_000)

    with Admin(cluster.bootstrap) as admin:
        admin.create_queue("q", "t", rate="1/h")
        send(cluster, [b"refused", b"accepted"])
        assert run(cluster, handler) == [b"refused", b"accepted"]
        assert run(cluster) == [b"refused"]
        assert admin.describe_queue("q").pace.rate.jobs == 1


def test_an_exception_reaches_the_test_and_counts_as_a_failure(cluster):
    def handler(job):
        if job.value == b"rejected":
            raise Reject("no")
        raise KeyError(job.delivery_count)

    send(cluster, [b"rejected", b"failing"], partition=0)
    for delivery in "12":
        with pytest.raises(KeyError, match=delivery):
            run(cluster, handler, max_failures=2)
    assert run(cluster, handler) == []
    with Admin(cluster.bootstrap) as admin:
        assert admin.redrive_queue("q") == 2
    assert run(cluster, lambda job: job.ack()) == [b"rejected", b"failing"]


async def test_a_coroutine_runs_on_the_tests_loop_and_sees_the_id_that_its_sender_got(cluster):
    async def handler(job):
        seen.append(job.id)

    seen = []
    async with streamkeep.Producer(cluster.bootstrap, transactional_id="x") as producer:
        async with producer.transaction() as transaction:
            sent = [await transaction.send_job("t", b"", key=b"", headers={"a": None}, due=DAY)]
        async with producer.transaction():
            sent.append(await producer.send_job("t", None, due=2 * DAY))
    await cluster.aio.run_jobs("t", handler, queue="q")
    assert seen == sent
    with pytest.raises(TypeError, match=r"aio\.run_jobs"):
        run(cluster, handler)


def test_the_senders_id_covers_what_interceptors_and_serializers_have_made_of_the_job(cluster):
    class Tagging(ProducerInterceptor):
        def on_send(self, record):
            return replace(record, topic="t").with_header("tag", "é")

    options = {"key_serializer": STR, "value_serializer": JSON}
    with Producer(cluster.bootstrap, interceptors=[Tagging()], **options) as producer:
        sent = [producer.send_job(topic, {"n": 1}, key="k") for topic in ("t", cluster.topic())]
    assert [job.id for job in cluster.run_jobs("t", print, queue="q", **options)] == sent


def test_a_job_whose_id_the_sender_cannot_know_is_not_sent(cluster):
    topic = cluster.topic(settings={"timestamp_type": "append"})
    with Producer(cluster.bootstrap) as producer, pytest.raises(JobIdUnknownError, match="append") as raised:
        producer.send_job(topic, b"x")
    assert not raised.value.is_stored and cluster.records(topic) == []


def test_a_job_that_a_worker_would_refuse_becomes_a_dead_letter_and_frees_its_key(cluster):
    due = {"streamkeep.due": (datetime.now(UTC) + 30 * DAY).isoformat()}
    send(cluster, [b"refused", b"next"], keys=[b"k", b"k"], headers=[due, None])
    assert run(cluster, order="key") == [b"next"]
    (letter,) = cluster.records("q.dead")
    assert b"a redrive runs it at once" in dict(letter.headers)["error.message"]


@pytest.mark.parametrize(("names", "ran"), [("q", [b"distant"]), ("another", [])])
def test_a_job_beyond_retention_runs_only_if_the_topic_waits_for_its_queue(cluster, names, ran):
    with Admin(cluster.bootstrap) as admin:
        admin.alter_topic_settings("t", set={"retain_for": names})
    send(cluster, [b"distant"], due=30 * DAY)
    assert run(cluster) == ran
