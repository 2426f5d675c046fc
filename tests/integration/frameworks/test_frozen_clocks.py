"""Clients and the test kit work under freezegun and time-machine, which `make test-django` installs."""

import asyncio
import subprocess
import sys
import threading
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

import pytest

import streamkeep
from streamkeep.blocking import Consumer, Producer, QueueConsumer
from streamkeep.testing import Cluster
from tests.support.documents import TIMEOUT_S

freezegun = pytest.importorskip("freezegun", reason="`make test-django` installs it")
pytestmark = pytest.mark.process

PAST, FUTURE = "2020-03-02", "2090-03-02"
DAYS = timedelta(days=3)


def remind(cluster):
    topic = cluster.topic()
    with Producer(cluster.bootstrap) as producer:
        producer.send_and_wait(topic, b"reminder", due=DAYS)
    (job,) = cluster.run_jobs(topic, lambda job: None, queue=topic)
    return job


@pytest.mark.parametrize("options", [{}, {"tick": True}, {"real_asyncio": True}], ids=str)
@pytest.mark.parametrize(("moment", "is_frozen_first"), [(PAST, False), (FUTURE, True)])
def test_a_cluster_works_before_during_and_after_a_freeze(moment, is_frozen_first, options):
    with ExitStack() as stack:
        cluster = None if is_frozen_first else stack.enter_context(Cluster())
        with freezegun.freeze_time(moment, **options) as clock:
            cluster = cluster or stack.enter_context(Cluster())
            assert datetime.fromtimestamp(remind(cluster).timestamp_ms / 1_000, UTC).year == int(moment[:4])
            for step in (DAYS, -2 * DAYS):
                clock.tick(step)
                remind(cluster)
        remind(cluster)


def test_timeouts_expire_and_leaders_change():
    with Cluster(brokers=3) as cluster, freezegun.freeze_time(PAST):
        topic = cluster.topic()
        assert cluster.kill_leader(topic) != cluster.leader(topic)
        with pytest.raises(TimeoutError):
            cluster.wait_for_records(topic, 1, timeout_s=0.1)
        with Consumer(cluster.bootstrap, idle_timeout_ms=100) as consumer:
            consumer.assign([(topic, 0)])
            assert list(consumer) == []


def test_a_worker_retries_and_runs_a_job_once_the_clock_is_moved_to_it():
    seen, retried = [], threading.Event()

    def handle(job):
        seen.append(job.value)
        if len(seen) == 1:
            raise OSError
        retried.set()

    with Cluster() as cluster, freezegun.freeze_time(PAST) as clock:
        topic = cluster.topic()
        with Producer(cluster.bootstrap) as producer:
            producer.send_many(topic, [b"later", b"now"], due=[DAYS, None]).result()
        with QueueConsumer(cluster.bootstrap, topic, queue=topic, backoff_ms=50) as worker:
            running = threading.Thread(target=worker.run, args=[handle], kwargs={"until": "empty"})
            running.start()
            assert retried.wait(TIMEOUT_S) and seen == [b"now", b"now"]
            clock.tick(DAYS)
            running.join(TIMEOUT_S)
            assert seen == [b"now", b"now", b"later"]


@pytest.mark.parametrize("is_frozen_first", [False, True])
def test_asyncio_clients_work_on_the_loop_of_the_test(is_frozen_first):
    async def main(cluster):
        topic = await cluster.aio.topic()
        async with streamkeep.Producer(cluster.bootstrap) as producer:
            with freezegun.freeze_time(PAST):
                await producer.send_and_wait(topic, b"reminder", due=DAYS)
                assert len(await cluster.aio.run_jobs(topic, lambda job: None, queue=topic)) == 1
                async with streamkeep.Consumer(cluster.bootstrap, idle_timeout_ms=100) as consumer:
                    await consumer.assign({(topic, 0): 1})
                    assert [each async for each in consumer] == []

    with Cluster() as cluster, ExitStack() as stack:
        if is_frozen_first:
            stack.enter_context(freezegun.freeze_time(PAST))
        asyncio.run(main(cluster))


@pytest.mark.parametrize(
    "freeze", [f"freezegun.freeze_time({PAST!r})", f"time_machine.travel({PAST!r}, tick=False)"]
)
def test_real_servers_start_and_answer_when_the_sdk_is_first_imported_in_a_freeze(freeze):
    program = f"""
import freezegun, time_machine
with {freeze}:
    from streamkeep.blocking import Producer
    from streamkeep.testing import Cluster
    with Cluster(processes=True, secure=True) as cluster:
        topic = cluster.topic(settings={{"retention_ms": -1}})
        with Producer(cluster.bootstrap, tls=cluster.tls) as producer:
            producer.send_and_wait(topic, b"job")
        assert len(cluster.run_jobs(topic, print, queue=topic)) == 1
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=2 * TIMEOUT_S)
