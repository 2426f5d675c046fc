"""What clients do in forked children, at a child's exit, under gevent, and to the program around them."""

import os
import subprocess
import sys

import pytest

from streamkeep.testing import Cluster

pytestmark = pytest.mark.process

HEAD = """
import asyncio, ctypes, logging, multiprocessing, os, signal, sys, threading
import streamkeep
from streamkeep.blocking import Admin, Client, Consumer, Producer, QueueConsumer, errors
bootstrap, topic = sys.argv[1:]

def in_child(work, fork=os.fork):
    if not (pid := fork()):
        signal.alarm(50)
        work()
        sys.exit()
    assert os.waitpid(pid, 0)[1] == 0

def refused(words, *calls, kind=RuntimeError):
    for number, call in enumerate(calls):
        try:
            call()
        except kind as error:
            assert words in str(error), error
        else:
            raise AssertionError(f"call {number} was accepted")
"""
GEVENT = "from gevent import monkey; monkey.patch_all()\nimport gevent\n"
WITHOUT_EXTRA = "import sys; sys.modules['h2'] = None\n"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture
def stored_by(cluster, tmp_path):
    """Runs a program, which must not complain, and returns the sorted values that it has stored."""

    def run(program, first=""):
        topic, file = cluster.topic(partitions=1), tmp_path / "program.py"
        file.write_text(first + HEAD + program)
        bootstrap = cluster.bootstrap.replace("127.0.0.1", "localhost")
        command = [sys.executable, "-Wignore::DeprecationWarning", file, bootstrap, topic]
        clean = {name: value for name, value in os.environ.items() if not name.startswith("GRPC_")}
        done = subprocess.run(command, env=clean, capture_output=True, text=True, timeout=60, check=False)
        assert (done.returncode, done.stderr) == (0, ""), done.stderr
        return sorted(each.value.decode() for each in cluster.records(topic))

    return run


def test_inherited_clients_start_afresh_once_in_every_generation(stored_by):
    program = """
def child():
    threads = [threading.Thread(target=producer.send_nowait, args=[topic, b"child"]) for _ in range(4)]
    [each.start() for each in threads], [each.join() for each in threads]
    admin.wait_until_ready(topic)
    in_child(lambda: producer.send_many(topic, [b"grandchild"]))

with Client(bootstrap) as client, Admin(client) as admin, Producer(client) as producer:
    producer.send(topic, b"parent")
    in_child(child)
    in_child(lambda: (producer.close(), refused("closed", producer.flush, kind=errors.ClosedError)))
    producer.send(topic, b"parent")
"""
    assert stored_by(program) == ["child"] * 4 + ["grandchild"] + ["parent"] * 2


def test_a_fork_without_hooks_is_noticed_while_records_are_queued(stored_by):
    program = """
from streamkeep.blocking.portal import PORTAL

def child():
    refused("forked", pending.result)
    producer.send(topic, b"child")

def hold():
    held.set()
    forked.wait()

held, forked = threading.Event(), threading.Event()
with Producer(bootstrap) as producer:
    producer.send_and_wait(topic, b"parent")
    sys.setswitchinterval(100)  # Such a fork must not find a thread that has asked for the GIL.
    PORTAL.post(hold)
    held.wait()
    pending = producer.send(topic, b"parent")
    in_child(child, ctypes.PyDLL(None).fork)
    forked.set()
"""
    assert stored_by(program) == ["child", "parent", "parent"]


def test_inherited_readers_and_transactions_raise_and_new_ones_work(stored_by):
    program = """
async def send():
    async with streamkeep.Producer(bootstrap) as own:
        await own.send(topic, b"d")

def child():
    refused("forked", lambda: next(consumer), consumer.next_batches, consumer.commit, queue.take, jobs.ack)
    refused("forked", lambda: transaction.send(topic, b"-"), transaction.commit, producer.start)
    with Consumer(bootstrap, group=topic + "own") as own:
        own.subscribe(topic)
        assert next(own).value == b"a"
    asyncio.run(send())

with (
    Producer(bootstrap, transactional_id=topic) as producer,
    Consumer(bootstrap, group=topic) as consumer,
    QueueConsumer(bootstrap, topic, queue=topic + "queue") as queue,
):
    with producer.transaction() as transaction:
        transaction.send_many(topic, [b"a", b"b"])
    consumer.subscribe(topic)
    next(consumer)
    jobs = queue.take()
    with producer.transaction() as transaction:
        transaction.send_and_wait(topic, b"c")
        in_child(child)
    jobs.ack()
    assert [next(consumer).value for _ in range(3)] == [b"b", b"c", b"d"]
"""
    assert stored_by(program) == ["a", "b", "c", "d"]


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_a_child_of_multiprocessing_delivers_what_it_has_buffered(stored_by, method):
    program = f"""
producer = Producer(bootstrap)
producer.start()

def work():
    dropped = Producer(bootstrap)
    dropped.start()
    dropped.send(topic, b"dropped")
    producer.send(topic, b"global")
    threading.Thread(target=lambda: (threading.main_thread().join(), producer.send(topic, b"late"))).start()

if __name__ == "__main__":
    multiprocessing.get_context({method!r}).Process(target=work).start()
"""
    assert stored_by(program) == ["dropped", "global", "late"]


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_the_end_of_a_pools_block_delivers_and_still_ends_a_stuck_worker(stored_by, method):
    program = f"""
producer = Producer(bootstrap)
producer.start()

def send(value):
    producer.send(topic, value)

def get_stuck():
    send(b"stuck")
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    ctypes.CDLL(None).sleep(100)

if __name__ == "__main__":
    producer.partitions_for(topic)
    with Consumer(bootstrap) as consumer, multiprocessing.get_context({method!r}).Pool(2) as pool:
        pool.apply_async(get_stuck)
        consumer.assign([(topic, 0)])
        next(consumer)
        pool.map(send, [b"a"] * 10)
"""
    assert stored_by(program) == ["a"] * 10 + ["stuck"]


@pytest.mark.parametrize("method", ["fork", "spawn"])
@pytest.mark.parametrize("use", ["with Producer(bootstrap): pass", "pass"])
def test_a_pool_ends_a_worker_that_keeps_the_gil_and_has_no_open_producer(stored_by, method, use):
    program = f"""
def get_stuck():
    {use}
    with Consumer(bootstrap) as consumer:
        consumer.assign([(topic, 0)])
        os.mkdir(f"{{__file__}}.stuck")
        sum(range(10**15))

if __name__ == "__main__":
    with multiprocessing.get_context({method!r}).Pool(1) as pool:
        stuck = pool.apply_async(get_stuck)
        while not os.path.exists(f"{{__file__}}.stuck"):
            stuck.wait(0.05)
            assert not stuck.ready(), stuck.get()
"""
    assert stored_by(program) == []


@pytest.mark.parametrize("opener", ["send(value)", "ThreadPoolExecutor().submit(send, value).result()"])
def test_a_pools_worker_delivers_for_a_producer_that_it_opens_after_closing_its_last(stored_by, opener):
    program = f"""
from concurrent.futures import ThreadPoolExecutor
kept = []

def send(value):
    kept.append(Producer(bootstrap, linger_ms=20_000))
    kept[-1].start()
    kept[-1].send_many(topic, [value] * 10)

def work(value):
    with Producer(bootstrap) as first:
        first.send(topic, b"first")
    {opener}

if __name__ == "__main__":
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        pool.apply(work, [b"later"])
"""
    assert stored_by(program) == ["first"] + ["later"] * 10


def test_without_the_extra_the_error_names_it(stored_by):
    program = """
with Producer(bootstrap) as producer:
    producer.send(topic, b"parent")
    send = lambda: producer.send(topic, b"-")
    in_child(lambda: refused("streamkeep[fork]", send, send, lambda: Admin(bootstrap)))
"""
    assert stored_by(program, WITHOUT_EXTRA) == ["parent"]
    assert not stored_by("refused('streamkeep[fork]', Producer(bootstrap).start)", GEVENT + WITHOUT_EXTRA)


def test_a_child_is_refused_its_parents_in_process_cluster(stored_by):
    program = """
from streamkeep.testing import Cluster
with Cluster() as own, Producer(own.bootstrap) as producer:
    producer.send(own.topic(), b"")
    in_child(lambda: refused("processes=True", producer.flush, Producer(own.bootstrap).start))
"""
    assert not stored_by(program)


def test_construction_changes_nothing_and_grpcio_stays_the_default(stored_by):
    program = """
def use():
    with producer:
        producer.send(topic, b"sent")
    assert os.environ["GRPC_ENABLE_FORK_SUPPORT"] == "0" and "h2" not in sys.modules

import streamkeep.streams
producer, others = Producer(bootstrap), [Admin(bootstrap), Consumer(bootstrap), streamkeep.Admin(bootstrap)]
assert not [name for name in os.environ if name.startswith("GRPC_")] and threading.active_count() == 1
in_child(use)
use()
"""
    assert stored_by(program) == ["sent"] * 2


@pytest.mark.parametrize("first", ["", GEVENT], ids=["threads", "gevent"])
def test_a_log_handler_may_send_and_gets_no_headers(stored_by, first):
    program = """
class ToTopic(logging.Handler):
    def emit(self, record):
        producer.send(topic, record.name.encode())

def log(name):
    logging.basicConfig(level="DEBUG", handlers=[ToTopic()])
    logging.getLogger(name).info("")
    producer.flush()
    logging.root.handlers.clear()

with Producer(bootstrap) as producer:
    log("parent")
    in_child(lambda: log("child"))
"""
    names = stored_by(program, first)
    assert names.count("parent") == names.count("child") == 1 and "hpack.hpack" not in names


def test_blocking_clients_cooperate_with_greenlets(stored_by):
    program = """
def outside_any_loop(_job=None):
    refused("no running event loop", asyncio.get_running_loop)
    seen.append(True)

seen = []
with Producer(bootstrap) as producer, Consumer(bootstrap, group=topic) as consumer:
    consumer.subscribe(topic)
    reading = gevent.spawn(lambda: [next(consumer) for _ in range(22)])
    gevent.joinall([gevent.spawn(producer.send_and_wait, topic, b"a") for _ in range(20)], raise_error=True)
    outside_any_loop()
    gevent.get_hub().threadpool.apply(refused, ["gevent", producer.flush])
    producer.send(topic, b"a"), producer.send(topic, b"a")
    reading.get()
    with QueueConsumer(bootstrap, topic, queue=topic + "queue", max_failures=1) as queue:
        queue.run(outside_any_loop, concurrency=3, until="empty")
    assert len(seen) == 23
    producer.send(topic, b"parent")
    in_child(lambda: producer.send_and_wait(topic, b"child"))
"""
    assert stored_by(program, GEVENT) == ["a"] * 22 + ["child", "parent"]


@pytest.mark.parametrize("client", ["Producer(bootstrap, tls=Tls())", "tls_context()"])
def test_a_fork_waits_for_a_thread_that_loads_certificates(stored_by, client):
    program = f"""
import ssl
from streamkeep_common.seams.tls.building import tls_context
from streamkeep_common.seams.tls.files import Tls
loading, forking, loaded, forked = (threading.Event() for _ in range(4))

def load(context, real=ssl.SSLContext.load_default_certs):
    loading.set(), forking.wait(), real(context), loaded.set()

def child():
    assert loaded.is_set(), "OpenSSL's locks may be held for ever"
    {client}

ssl.SSLContext.load_default_certs = load
os.register_at_fork(before=forking.set)
# The thread outlives the fork, because OpenSSL also takes a lock when a thread ends.
threading.Thread(target=lambda: ({client}, forked.wait())).start()
loading.wait()
try:
    in_child(child)
finally:
    forked.set()
"""
    assert stored_by(program) == []
