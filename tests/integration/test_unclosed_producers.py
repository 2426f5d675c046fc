"""Programs that end without closing their producers, beside a real cluster."""

import signal
import subprocess
import sys

import pytest

from streamkeep.testing import Cluster

pytestmark = pytest.mark.process

HEAD = """
import asyncio, contextlib, sys, threading
import streamkeep, streamkeep.blocking as blocking
bootstrap, topic = sys.argv[1:]

def pause():
    print("connected", flush=True)
    input()

def send(client):
    producer = blocking.Producer(client)
    producer.start()
    producer.send_and_wait(topic, b"first")
    pause()
    for number in range(100):
        producer.send(topic, b"%d" % number)
    print("sent", flush=True)
    return producer

async def main(then=None):
    producer = streamkeep.Producer(bootstrap)
    await producer.start()
    await producer.send_and_wait(topic, b"first")
    pause()
    for number in range(100):
        await producer.send(topic, b"%d" % number)
    print("sent", flush=True)
    if then is not None:
        await then
"""
PROGRAMS = {
    "blocking": "producer = send(bootstrap)",
    "dropped with its client": "send(blocking.Client(bootstrap))",
    "closed client": "with blocking.Client(bootstrap) as client: producer = send(client)",
    "closed asyncio client": """
async def with_client():
    global bootstrap
    async with streamkeep.Client(bootstrap) as bootstrap:
        await main()
asyncio.run(with_client())
""",
    "exit within a client": "with blocking.Client(bootstrap) as client: producer = send(client); sys.exit()",
    "error within an asyncio client": """
async def with_client():
    global bootstrap
    with contextlib.suppress(KeyError):
        async with streamkeep.Client(bootstrap) as bootstrap:
            await main()
            raise KeyError
asyncio.run(with_client())
""",
    "asyncio.run": "asyncio.run(main())",
    "closed loop": "loop = asyncio.new_event_loop(); loop.run_until_complete(main()); loop.close()",
    "stopped loop": "asyncio.new_event_loop().run_until_complete(main())",
    "loop in a daemon thread": """
loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever, daemon=True).start()
asyncio.run_coroutine_threadsafe(main(), loop).result()
""",
}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


def start(cluster, program):
    topic = cluster.topic()
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    process = subprocess.Popen(
        [sys.executable, "-c", HEAD + program, cluster.bootstrap, topic], text=True, **pipes
    )
    return topic, process


def send_during_an_outage(cluster, processes):
    for process in processes:
        assert process.stdout.readline() == "connected\n"
    cluster.stop_broker(1)
    for process in processes:
        print(file=process.stdin, flush=True)
        assert process.stdout.readline() == "sent\n"


def wait_until_delayed(process):
    assert any("are delayed" in line for line in process.stderr)


def test_the_end_of_a_program_outlasts_an_outage(cluster):
    started = {name: start(cluster, program) for name, program in PROGRAMS.items()}
    send_during_an_outage(cluster, [process for _, process in started.values()])
    for _, process in started.values():
        wait_until_delayed(process)
    cluster.start_broker(1)
    for name, (topic, process) in started.items():
        _, complaints = process.communicate(timeout=120)
        assert process.returncode == 0 and "Traceback" not in complaints, name
        assert "destroyed" not in complaints, name
        assert [each.value for each in cluster.records(topic)][1:] == [b"%d" % n for n in range(100)], name


def test_ctrl_c_ends_the_program_and_says_what_is_lost(cluster):
    unfinished = [
        "producer = send(bootstrap); threading.Event().wait()",
        "asyncio.run(main(asyncio.sleep(999)))",
    ]
    processes = [start(cluster, program)[1] for program in (*PROGRAMS.values(), *unfinished)]
    send_during_an_outage(cluster, processes)
    try:
        for process in processes:
            wait_until_delayed(process)
            process.send_signal(signal.SIGINT)
        for process in processes:
            assert "100 records" in process.communicate(timeout=60)[1], process.args[2][len(HEAD) :]
    finally:
        cluster.start_broker(1)


def test_a_task_that_the_end_of_the_loop_cancels_delivers_in_its_cleanup(cluster):
    program = """
async def serve(ready):
    async with streamkeep.Producer(bootstrap) as producer:
        await producer.send_and_wait(topic, b"first")
        try:
            ready.set()
            await asyncio.sleep(999)
        finally:
            await producer.send(topic, b"last")

async def leave():
    ready = asyncio.Event()
    task = asyncio.create_task(serve(ready))
    await ready.wait()

asyncio.run(leave())
"""
    topic, process = start(cluster, program)
    assert process.communicate(timeout=60) == ("", "")
    assert [each.value for each in cluster.records(topic)] == [b"first", b"last"]


def test_a_forked_child_delivers_on_a_loop_that_it_has_not_ended(cluster):
    program = """
import multiprocessing
async def send_one():
    producer = streamkeep.Producer(bootstrap)
    await producer.start()
    await producer.send(topic, b"only")
work = lambda: asyncio.new_event_loop().run_until_complete(send_one())
multiprocessing.get_context("fork").Process(target=work).start()
"""
    topic, process = start(cluster, program)
    assert "Traceback" not in process.communicate(timeout=60)[1]
    assert [each.value for each in cluster.records(topic)] == [b"only"]


def test_a_program_fails_if_its_unclosed_producer_has_lost_records(cluster):
    # The topic refuses records without a key.
    head = HEAD.replace('b"first")', 'b"first", key=b"k")').replace("    pause()\n", "")
    seen = "producer = blocking.Producer(bootstrap); producer.start(); sent = producer.send(topic, b'v')\n"
    harmless = {
        "seen": seen + "with contextlib.suppress(Exception): sent.result()",
        "seen later": seen + "del producer\nwith contextlib.suppress(Exception): sent.result()",
    }
    lossy = {
        name: PROGRAMS[name] for name in ("blocking", "dropped with its client", "asyncio.run", "closed loop")
    }
    topic = cluster.topic(settings={"cleanup_policy": "compact"})
    for name, program in (lossy | harmless | {"failing": seen + "raise KeyError"}).items():
        late = "import atexit; atexit.register(print, 'ended', file=sys.stderr, flush=True)"
        command = [sys.executable, "-c", f"import sys; {late}{head}{program}", cluster.bootstrap, topic]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == (0 if name in harmless else 1 if name == "failing" else 120), name
        assert done.stderr.endswith("ended\n"), name
