"""An asyncio program that handles no signal still finishes its running jobs."""

import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from streamkeep.blocking import Admin, Producer
from streamkeep.testing import Cluster
from tests.integration.test_queue_handlers import wait_until

pytestmark = pytest.mark.process

PROGRAM = """
import asyncio, logging, os, sys
from streamkeep import QueueConsumer
bootstrap, *topics = sys.argv[1:]
logging.basicConfig(stream=sys.stdout, level=logging.INFO, format="%(message)s")

async def handle(job):
    print("began", flush=True)
    while not os.path.exists(job.topic):
        await asyncio.sleep(0.01)

async def work(topic):
    async with QueueConsumer(bootstrap, topic, queue=topic) as queue:
        await queue.run(handle)

async def main():
    if len(topics) == 1:
        await work(*topics)
    else:
        await asyncio.gather(*map(work, topics), asyncio.Event().wait())

asyncio.run(main())
"""
each_signal = pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@contextmanager
def stopping_worker(cluster, folder, topics, number, program=PROGRAM):
    """Yield a worker that has got the signal during one job of each topic."""
    with Producer(cluster.bootstrap) as producer:
        for topic in topics:
            producer.send(topic, b"job")
    command = [sys.executable, "-c", program, cluster.bootstrap, *topics]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as worker:
        try:
            for _ in topics:
                assert "began\n" in worker.stdout
            worker.send_signal(number)
            for _ in topics:
                assert any("is stopping" in line for line in worker.stdout)
            yield worker
        finally:
            worker.kill()


@each_signal
@pytest.mark.parametrize("queue_count", [1, 2])
def test_a_signal_ends_the_whole_program_after_its_jobs(cluster, tmp_path, number, queue_count):
    topics = [cluster.topic() for _ in range(queue_count)]
    with stopping_worker(cluster, tmp_path, topics, number) as worker, Admin(cluster.bootstrap) as admin:
        for topic in topics:
            (tmp_path / topic).touch()
            wait_until(lambda topic=topic: not admin.describe_queue(topic).members)
            assert admin.describe_queue(topic).acknowledged == 1
        assert worker.wait(60) == (0 if queue_count == 1 else -number)  # The other has an endless task.


@each_signal
def test_a_second_signal_cuts_the_jobs_off(cluster, tmp_path, number):
    with stopping_worker(cluster, tmp_path, [cluster.topic()], number) as worker:
        worker.send_signal(number)
        assert worker.wait(60) == -number


@each_signal
def test_a_signal_ends_a_program_that_restarts_its_worker(cluster, tmp_path, number):
    topic, program = (
        cluster.topic(),
        PROGRAM.replace("await work(*topics)", "while True: await work(*topics)"),
    )
    with stopping_worker(cluster, tmp_path, [topic], number, program) as worker:
        (tmp_path / topic).touch()
        assert worker.wait(60) == -number
    with Admin(cluster.bootstrap) as admin:
        assert admin.describe_queue(topic).acknowledged == 1
