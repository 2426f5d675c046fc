"""Programs that use the blocking SDK with a real cluster: how they end, by themselves, by Ctrl-C, forked."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from streamkeep.testing import Cluster

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(processes=True) as cluster:
        yield cluster


def start(program: str, *arguments: str, warnings: str = "always") -> subprocess.Popen[str]:
    head = "import os, sys, warnings\nfrom streamkeep.blocking import Consumer, Producer\n"
    # From 3.12 on Python warns of every fork beside a thread, which is what one of these programs is about.
    head += "warnings.filterwarnings('ignore', '.*use of fork', DeprecationWarning)\n"
    head += "bootstrap, topic = sys.argv[1:] or ('', '')\n"
    command = [sys.executable, "-W", warnings, "-c", head + program, *arguments]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


@pytest.mark.parametrize("warnings", ["always", "error"])
def test_the_end_of_the_interpreter_delivers_what_nobody_closed_and_says_so(
    cluster: Cluster, warnings: str
) -> None:
    topic = cluster.topic()
    program = """
producer = Producer(bootstrap)
producer.start()
for number in range(1000):
    producer.send(topic, b"%d" % number)
"""
    output, complaints = start(program, cluster.bootstrap, topic, warnings=warnings).communicate(timeout=60)
    assert output == ""
    assert complaints.count("ResourceWarning: <") == 1 and "was not closed" in complaints
    assert len(cluster.records(topic)) == 1_000


def test_ctrl_c_ends_a_program_and_its_block_delivers(cluster: Cluster) -> None:
    topic = cluster.topic()
    program = """
with Producer(bootstrap) as producer, Consumer(bootstrap) as consumer:
    consumer.assign([(topic, 0)], start="latest")
    producer.partitions_for(topic)
    try:
        print("ready", flush=True)
        while True:
            next(consumer)
    finally:
        producer.send(topic, b"last")
"""
    running = start(program, cluster.bootstrap, topic)
    assert running.stdout is not None and running.stdout.readline() == "ready\n"
    running.send_signal(signal.SIGINT)
    _, complaints = running.communicate(timeout=60)
    assert running.returncode == -signal.SIGINT
    assert complaints.rstrip().endswith("KeyboardInterrupt") and "ResourceWarning" not in complaints
    assert [record.value for record in cluster.records(topic)] == [b"last"]


def test_a_forked_child_does_not_complain_of_the_tasks_that_only_its_parent_can_finish() -> None:
    program = """
import asyncio, gc
from streamkeep.blocking.portal import PORTAL

async def begin():
    task = asyncio.ensure_future(asyncio.Event().wait())
    await asyncio.sleep(0)
    return [task]

tasks = PORTAL.call(begin)
PORTAL.call(lambda: asyncio.sleep(0))
if not (child := os.fork()):
    tasks.clear()
    gc.collect()
    os._exit(0)
print(os.waitpid(child, 0)[1])
"""
    assert start(program).communicate(timeout=60) == ("0\n", "")


def test_without_the_extra_a_forked_child_is_told_at_once_and_its_parent_goes_on(cluster: Cluster) -> None:
    topic = cluster.topic()
    program = """
sys.modules['h2'] = None
with Producer(bootstrap) as producer, Consumer(bootstrap) as consumer:
    consumer.assign([(topic, 0)])
    for number in range(8):
        pending = producer.send(topic, b"%d" % number)
        child = os.fork()
        if not child:
            new = lambda: Consumer(bootstrap)
            for call in (lambda: producer.send(topic, b"-"), producer.flush, lambda: next(consumer), new):
                try:
                    call()
                except RuntimeError as error:
                    print(str(error).split(" after")[0])
            break
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
        pending.result()
"""
    output, complaints = start(program, cluster.bootstrap, topic).communicate(timeout=60)
    assert output.splitlines() == [*["this process was forked"] * 4, "0"] * 8, complaints
    assert complaints == ""
    assert [record.value for record in cluster.records(topic)] == [b"%d" % number for number in range(8)]


def test_the_asyncio_sdk_on_another_loop_makes_no_noise(cluster: Cluster) -> None:
    topic = cluster.topic()
    program = """
import asyncio
import streamkeep

async def send():
    async with streamkeep.Producer(bootstrap) as theirs:
        for number in range(100):
            await (await theirs.send(topic, b"theirs"))
            await asyncio.to_thread(lambda: ours.send(topic, b"ours").result())

with Producer(bootstrap) as ours:
    asyncio.run(send())
    ours.send(topic, b"last").result()
"""
    output, complaints = start(program, cluster.bootstrap, topic).communicate(timeout=60)
    assert (output, complaints) == ("", "")
    assert len(cluster.records(topic)) == 201


@pytest.mark.parametrize("in_coroutine", [False, True])
@pytest.mark.parametrize("send", ["send(target, value)", "send_many(target, [value])"])
def test_a_job_is_retried_if_the_delivery_that_its_handler_returns_fails(
    cluster: Cluster, send: str, in_coroutine: bool
) -> None:
    topic, results = cluster.topic(), cluster.topic(settings={"max_batch_bytes": 1_024})
    program = f"""
import asyncio, streamkeep

attempts = []

def forward(job):
    attempts.append(job.delivery_count)
    target, value = {results!r}, os.urandom(5_000) if job.delivery_count == 1 else job.value
    delivery = producer.{send}
    print("sent")  # The broker refuses the record, not this call.
    return delivery

async def coroutine(job):
    return forward(job)

async def main():
    async with streamkeep.QueueConsumer(bootstrap, topic, queue=topic, backoff_ms=1) as queue:
        running = asyncio.create_task(queue.run(coroutine if {in_coroutine} else forward))
        async with streamkeep.Admin(bootstrap) as admin:
            while not attempts or (info := await admin.describe_queue(topic)).leased or info.waiting:
                await asyncio.sleep(0.05)
    await running

with Producer(bootstrap) as producer:
    producer.send(topic, b"job").result()
    asyncio.run(main())
print(attempts)
"""
    output, log = start(program, cluster.bootstrap, topic).communicate(timeout=120)
    assert output == "sent\nsent\n[1, 2]\n", log
    assert "BatchTooLargeError" in log
    assert [record.value for record in cluster.records(results)] == [b"job"]
