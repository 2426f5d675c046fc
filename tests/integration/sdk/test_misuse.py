"""Clients on another event loop, after a fork and under gevent either work or are refused at first use."""

import asyncio
import subprocess
import sys

import pytest

from streamkeep import Producer, QueueConsumer
from streamkeep.testing import Cluster

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


def output_of(program, *arguments):
    command = [sys.executable, "-W", "ignore", "-c", program, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def test_no_way_of_sending_or_taking_is_accepted_on_another_event_loop(cluster):
    topic = cluster.topic(partitions=1)
    producer, queue = Producer(cluster.bootstrap), QueueConsumer(cluster.bootstrap, topic, queue=topic)

    async def open_batch():
        await producer.start()
        await producer.send(topic, b"first")

    async def send_nowait():
        producer.send_nowait(topic, b"lost")

    with asyncio.Runner() as own:
        own.run(queue.start())
        own.run(open_batch())
        for call in (
            lambda: producer.send(topic, b"lost"),
            lambda: producer.send(topic, b"lost", key=b"key"),
            lambda: producer.send_many(topic, [b"lost"]),
            send_nowait,
            producer.start,
            queue.take,
        ):
            with pytest.raises(RuntimeError, match="another event loop"):
                asyncio.run(call())
        own.run(producer.close())
        own.run(queue.close())
    assert [each.value for each in cluster.records(topic)] == [b"first"]


PRELOADED = """
import os, signal, sys, time
from streamkeep.blocking import Admin, Client, Producer, QueueConsumer
bootstrap, topic = sys.argv[1:]
client = Client(bootstrap)
admin, producer, queue = Admin(client), Producer(client), QueueConsumer(client, topic, queue=topic)
for _ in range(2):
    if not os.fork():
        signal.alarm(50)
        with client, producer, queue:
            while len(admin.describe_queue(topic).members) < 2:
                time.sleep(0.02)
            producer.send_and_wait(topic, b"both have joined")
            while admin.list_offsets({(topic, 0): "latest"}).succeeded[topic, 0].offset < 2:
                time.sleep(0.02)
        os._exit(0)
print(os.wait()[1], os.wait()[1])
"""


def test_clients_that_were_constructed_before_a_fork_work_with_identities_of_their_own(cluster):
    assert output_of(PRELOADED, cluster.bootstrap, cluster.topic(partitions=1)) == ["0 0"]


FORKED_AFTER_A_SEND = """
import asyncio, os, sys
from streamkeep import Producer

async def main(bootstrap, topic):
    async with Producer(bootstrap) as producer:
        await producer.send(topic, b"first")
        if not os.fork():
            try:
                await producer.send(topic, b"lost")
            except RuntimeError:
                print("refused", flush=True)
            os._exit(0)
        os.wait()

asyncio.run(main(*sys.argv[1:]))
"""


def test_a_forked_child_cannot_add_to_its_parents_open_batch(cluster):
    assert output_of(FORKED_AFTER_A_SEND, cluster.bootstrap, cluster.topic(partitions=1)) == ["refused"]


UNDER_GEVENT = """
from gevent import monkey; monkey.patch_all()
import asyncio, sys
sys.modules['h2'] = None
import streamkeep
from streamkeep import blocking
from streamkeep.streams import App
bootstrap, topic = sys.argv[1:]

async def send():
    async with streamkeep.Producer(bootstrap) as producer:
        await producer.send(topic, b"")

app = App(topic)
app.stream(topic).for_each(print)
for call in (blocking.Producer(bootstrap).start, lambda: asyncio.run(send()), lambda: app.run(bootstrap)):
    try:
        call()
    except RuntimeError as error:
        print("gevent" in str(error))
"""


def test_gevent_is_refused_by_name_without_the_extra(cluster):
    assert output_of(UNDER_GEVENT, cluster.bootstrap, cluster.topic()) == ["True"] * 3


BESIDE_GEVENT = """
import sys
from gevent import monkey; monkey.patch_all(thread=False, select=sys.argv[3] == "select")
from streamkeep.blocking import Producer, QueueConsumer
bootstrap, topic = sys.argv[1:3]
try:
    with Producer(bootstrap) as producer, QueueConsumer(bootstrap, topic, queue=topic) as queue:
        for _ in range(2):
            producer.send_and_wait(topic, b"job")
        queue.run(lambda job: print(job.value.decode()), until="empty")
except RuntimeError as error:
    print("gevent" in str(error))
"""


@pytest.mark.parametrize(("patched", "output"), [("select", ["True"]), ("sockets", ["job", "job"])])
def test_gevent_with_real_threads_works_or_is_refused_by_name(cluster, patched, output):
    assert output_of(BESIDE_GEVENT, cluster.bootstrap, cluster.topic(partitions=1), patched) == output
