"""Every kind of queue handler against every way of ending, with real threads and processes."""

import asyncio
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import BrokenExecutor, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import contextmanager
from datetime import timedelta
from functools import partial
from itertools import count
from multiprocessing.pool import ThreadPool
from pathlib import Path
from types import SimpleNamespace

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import StatusCode, get_current_span

import streamkeep
from streamkeep.blocking import Admin, JobInterceptor, Producer, QueueConsumer
from streamkeep.otel import TracingProducer, TracingWorker
from streamkeep.queues import handlers as pool_module
from streamkeep.serializers import JSON
from streamkeep.testing import Cluster
from tests.support import queue_handlers as handlers
from tests.support.source import ROOT

pytestmark = pytest.mark.process

TIMEOUT_S = 120
SPAWN = multiprocessing.get_context("spawn")
NUMBERS = count()


class Stage:
    """A topic and a queue of one name."""

    def __init__(self, cluster):
        self.cluster, self.name = cluster, f"jobs-{next(NUMBERS)}"
        with Admin(cluster.bootstrap) as admin:
            admin.create_topic(self.name, partitions=1)

    def send(self, values, interceptors=(), **columns):
        with Producer(self.cluster.bootstrap, interceptors=interceptors) as producer:
            producer.send_many(self.name, values, **columns)

    def consumer(self, kind=QueueConsumer, **options):
        options = {"max_failures": 1, "close_timeout_ms": 0, **options}
        return kind(self.cluster.bootstrap, self.name, queue=self.name, **options)

    def describe(self):
        with Admin(self.cluster.bootstrap) as admin:
            return admin.describe_queue(self.name)

    def letters(self):
        """Return the class of each dead letter's error, by the letter's value."""
        found = self.cluster.records(f"{self.name}.dead")
        return {each.value.decode(): dict(each.headers)["error.type"].decode() for each in found}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture
def stage(cluster):
    handlers.may_end.clear()
    yield Stage(cluster)
    handlers.may_end.set()


def wait_until(condition):
    for _ in range(TIMEOUT_S * 20):
        if condition():
            return
        time.sleep(0.05)
    raise TimeoutError


# --- the table ---

ANYWHERE = {
    "raise": "PaymentError",
    "stop": "RuntimeError",
    "exit": "RuntimeError",
    "interrupt": "RuntimeError",
    "hang": "TimeoutError",
    "memory error": "MemoryError",
    "retry": "Retry",
    "reject": "Reject",
}
"""The ways to fail without ending the process, each with the error that its dead letter names."""
IN_A_CHILD = ANYWHERE | {
    "stop": "StopIteration",
    "exit": "SystemExit",
    "interrupt": "GeneratorExit",
    "hard exit": "ChildProcessError",
    "signal": "ChildProcessError",
    "killed for memory": "ChildProcessError",
    "out of memory": "MemoryError",
    "hold the GIL": "TimeoutError",
}


def check_endings(stage, endings, run):
    """Each ending must cost its own job one failure, and no other job anything."""
    stage.send([each for ending in endings for each in (ending.encode(), b"return")])
    run()
    assert stage.letters() == endings
    assert stage.describe().acknowledged == len(endings)


def run_blocking(stage, handler, **arguments):
    with stage.consumer(max_processing_ms=2_000) as queue:
        queue.run(handler, until="empty", **arguments)


def run_asyncio(stage, handler, **arguments):
    async def main():
        async with stage.consumer(streamkeep.QueueConsumer, max_processing_ms=2_000) as queue:
            await queue.run(handler, until="empty", **arguments)

    asyncio.run(main())


def test_a_thread_fails_only_its_own_job_however_it_ends(stage):
    check_endings(stage, ANYWHERE, partial(run_blocking, stage, handlers.plain, concurrency=2))


def test_a_future_fails_only_its_own_job_however_it_ends(stage):
    def run():
        pool = ThreadPoolExecutor(2)
        run_blocking(stage, lambda job: pool.submit(handlers.plain, job), concurrency=2)
        pool.shutdown(wait=False)

    check_endings(stage, ANYWHERE, run)


def test_a_coroutine_fails_only_its_own_job_however_it_ends(stage):
    endings = {name: error for name, error in ANYWHERE.items() if name != "exit"}
    check_endings(stage, endings, partial(run_asyncio, stage, handlers.coroutine, concurrency=2))


def test_a_coroutine_that_exits_fails_its_job_and_ends_the_program(stage):
    stage.send([b"exit", b"return"])
    with pytest.raises(SystemExit):
        run_asyncio(stage, handlers.coroutine)
    run_asyncio(stage, handlers.coroutine)
    assert stage.describe().acknowledged == 1


def test_a_child_process_fails_only_its_own_job_however_it_ends(stage, caplog):
    check_endings(stage, IN_A_CHILD, partial(run_blocking, stage, handlers.plain, processes=2))
    assert multiprocessing.active_children() == []
    wait_until(lambda: 'raise PaymentError("the card has expired")' in caplog.text)


def test_a_coroutine_in_a_child_process_fails_only_its_own_job(stage):
    endings = {name: IN_A_CHILD[name] for name in ("raise", "exit", "hang", "signal", "reject")}
    check_endings(stage, endings, partial(run_asyncio, stage, handlers.coroutine, processes=1))


DYING_WORKER = """
import asyncio, sys
from concurrent.futures import ThreadPoolExecutor
from streamkeep import QueueConsumer
from tests.support import queue_handlers as handlers

async def main(bootstrap, name, kind):
    future = lambda job: ThreadPoolExecutor().submit(handlers.plain, job)
    handler = {"coroutine": handlers.coroutine, "thread": handlers.plain, "future": future}[kind]
    async with QueueConsumer(bootstrap, name, queue=name, max_losses=1) as queue:
        await queue.run(handler, until="empty")

asyncio.run(main(*sys.argv[1:]))
"""


@pytest.mark.parametrize("kind", ["coroutine", "thread", "future"])
def test_a_handler_that_ends_its_workers_process_loses_only_its_own_job(stage, kind):
    endings = ["hard exit", "signal", "killed for memory"]
    stage.send([each.encode() for each in (*endings, "return")])
    command = [sys.executable, "-c", DYING_WORKER, stage.cluster.bootstrap, stage.name, kind]
    codes = [subprocess.run(command, cwd=ROOT, timeout=TIMEOUT_S, check=False).returncode for _ in range(4)]
    assert codes == [3, -signal.SIGUSR1, -9, 0]
    assert stage.letters() == dict.fromkeys(endings, "LeaseLostError")


# --- workers that cannot work ---


def test_a_broken_pool_ends_the_run_and_blames_no_job_that_ran_beside_others(stage):
    def submit(job):
        if job.offset:  # A job that overtook the first one would succeed.
            handlers.may_end.wait(TIMEOUT_S)
        future = pool.submit(handlers.plain, job)
        handlers.may_end.set()
        return future

    stage.send([b"killed for memory", b"return", b"return"])
    with (
        ProcessPoolExecutor(1, mp_context=SPAWN) as pool,
        stage.consumer(close_timeout_ms=60_000) as queue,
        pytest.raises(BrokenExecutor),
    ):
        queue.run(submit, concurrency=3)
    wait_until(lambda: stage.describe().waiting == 3)
    assert (stage.describe().oldest.losses, stage.describe().dead) == (1, 0)


def test_a_pool_that_was_shut_down_ends_the_run(stage):
    stage.send([b"return"] * 3)
    (pool := ThreadPoolExecutor()).shutdown()
    with stage.consumer() as queue, pytest.raises(RuntimeError, match="after shutdown"):
        queue.run(lambda job: pool.submit(handlers.plain, job))
    assert queue.metrics().dead == 0


@pytest.mark.parametrize("kind", ["thread", "future"])
def test_a_worker_whose_handlers_all_hang_stops_and_says_why(stage, kind, monkeypatch):
    monkeypatch.setattr(pool_module, "STUCK_S", 0)
    stage.send([b"hang", b"hang", b"return"])
    pool = ThreadPoolExecutor(2)
    handler = handlers.plain if kind == "thread" else lambda job: pool.submit(handlers.plain, job)
    with stage.consumer(max_processing_ms=300) as queue, pytest.raises(RuntimeError, match="all 2 of its"):
        queue.run(handler, concurrency=2)
    pool.shutdown(wait=False)
    assert list(stage.letters()) == ["hang"]


def test_work_that_a_handler_returns_decides_its_job(stage):
    with ThreadPool(1) as pool, ThreadPoolExecutor(1) as executor:
        results = {
            b"async result": lambda: pool.apply_async(handlers.end_as, [b"raise"]),
            b"list": lambda: {
                "all": [executor.submit(handlers.end_as, each) for each in (b"return", b"raise")]
            },
            b"command": lambda: subprocess.Popen(["false"]),
            b"coroutine": lambda: handlers.coroutine(type("Job", (), {"value": b"exit"})),
            b"thread": threading.Thread,
            b"plain values": lambda: (1, "text", [object()], iter([])),
            b"lazy": lambda: map(handlers.end_as, [b"return"]),
            b"unordered": lambda: pool.imap_unordered(handlers.end_as, [b"raise"]),
        }
        stage.send(list(results))
        run_blocking(stage, lambda job: results[job.value]())
    failed = {"async result": "PaymentError", "list": "PaymentError", "command": "ChildProcessError"}
    refused = dict.fromkeys(("thread", "lazy", "unordered"), "TypeError")
    assert stage.letters() == failed | refused | {"coroutine": "RuntimeError"}


def test_a_broken_pool_ends_the_run_also_from_within_a_group_of_errors(stage):
    def handle(job):
        raise ExceptionGroup(
            "tasks", [OSError(), ExceptionGroup("more", [BrokenExecutor(), BrokenExecutor()])]
        )

    stage.send([b"return"] * 3)
    with stage.consumer() as queue, pytest.raises(BrokenExecutor):
        queue.run(handle, until="empty")
    assert queue.metrics().dead == 0


def test_a_handler_that_keeps_returning_unusable_results_ends_the_run(stage):
    stage.send([b"return"] * 20)
    with stage.consumer(max_failures=10) as queue, pytest.raises(TypeError, match="has not run"):
        queue.run(lambda job: (each for each in job.value))
    assert queue.metrics().retried == 3


def test_a_task_that_exits_does_not_end_the_thread_of_the_blocking_clients(stage):
    async def start_task(job):
        return asyncio.create_task(handlers.coroutine(job))

    stage.send([b"exit", b"return"])
    run_blocking(stage, lambda job: start_task(job))  # noqa: PLW0108 - a plain function
    assert stage.letters() == {"exit": "RuntimeError"}


def test_a_forked_child_does_not_inherit_the_workers_signal_handlers(stage):
    program = (
        "import sys; from streamkeep.blocking import QueueConsumer\n"
        "from tests.support import queue_handlers\n"
        "with QueueConsumer(*sys.argv[1:], queue=sys.argv[2]) as queue:\n"
        "    queue.run(queue_handlers.sleep_in_pool, until='empty')"
    )
    stage.send([b"job"])
    command = [sys.executable, "-c", program, stage.cluster.bootstrap, stage.name]
    subprocess.run(command, cwd=ROOT, timeout=TIMEOUT_S, check=True)


# --- child processes ---


def test_a_child_sees_the_whole_job_can_settle_it_and_is_recycled(stage, tmp_path):
    keys = [b"fork", b"reject", b"postpone"]
    stage.send([b'{"n": 1}'] * 3, keys=keys, headers=[[("a", b"\n"), ("b", None)]] * 3)
    with stage.consumer(value_serializer=JSON, order="key") as queue:
        handler = partial(handlers.describe, tmp_path / "seen")
        queue.run(handler, processes=1, max_jobs_per_process=2, until="empty")
    pids, ids, *rest = zip(
        *(each.split("|") for each in (tmp_path / "seen").read_text().splitlines()), strict=True
    )
    assert [set(each) for each in rest] == [{"{'n': 1}"}, {r"[('a', b'\n'), ('b', b'')]"}, {"None"}]
    assert pids[0] == pids[1] != pids[2] == pids[3] != str(os.getpid())
    (letter,) = stage.cluster.records(f"{stage.name}.dead")
    assert (dict(letter.headers)["error.id"].decode(), stage.describe().acknowledged) == (ids[1], 2)


def test_the_outcomes_of_quick_jobs_are_stored_while_the_childs_next_job_hangs(stage):
    stage.send([*[b"return"] * 300, b"hang"])
    with ThreadPoolExecutor(1) as pool, stage.consumer() as queue:
        running = pool.submit(queue.run, handlers.plain, processes=1)
        wait_until(lambda: stage.describe().acknowledged == 300)
        queue.stop()
        running.result()


def test_a_handler_that_a_child_cannot_import_is_refused_before_any_job_is_taken(stage, monkeypatch):
    def added_later(job):
        pass

    stage.send([b"return"])
    added_later.__module__, added_later.__qualname__ = handlers.__name__, "added_later"
    monkeypatch.setattr(handlers, "added_later", added_later, raising=False)
    with stage.consumer() as queue:
        for handler in (lambda job: None, added_later):
            with pytest.raises(TypeError, match="top level of a module"):
                queue.run(handler, processes=1)
        with pytest.raises(ValueError, match="one job at a time"):
            queue.run(handlers.plain, processes=2, concurrency=2)
        assert queue.metrics().received == 0


def is_running(pid):
    state = subprocess.run(["ps", "-o", "stat=", "-p", pid], capture_output=True, text=True, check=False)
    return state.stdout.strip()[:1] not in ("", "Z")


@contextmanager
def killed_afterwards(command):
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as worker:
        try:
            yield worker
        finally:
            worker.kill()


@pytest.mark.parametrize("kind", ["processes", "command"])
def test_children_and_what_they_have_started_die_with_their_worker(stage, kind):
    program = (
        "import sys; from streamkeep.blocking import QueueConsumer\n"
        "from tests.support import queue_handlers\n"
        "QueueConsumer(*sys.argv[1:], queue=sys.argv[2]).run(queue_handlers.start_grandchild, processes=1)"
    )
    script = "cat > /dev/null; sleep 600 & echo $$ $!; wait"
    commands = {
        "processes": [sys.executable, "-c", program, stage.cluster.bootstrap, stage.name],
        "command": [*work_command(stage), "--", "sh", "-c", script],
    }
    stage.send([b"job"])
    with killed_afterwards(commands[kind]) as worker:
        pids = worker.stdout.readline().split()
        assert [is_running(pid) for pid in pids] == [True, True]
    wait_until(lambda: not any(map(is_running, pids)))


def work_command(stage):
    streamctl = Path(sys.executable).with_name("streamctl")
    return [
        streamctl,
        "queue",
        "work",
        stage.name,
        "--topic",
        stage.name,
        "--bootstrap",
        stage.cluster.bootstrap,
    ]


def test_a_command_gets_the_key_and_headers_and_can_reject_its_job(stage):
    stage.send([b"0", b"65"], keys=[b"ann", b"\0"], headers=[[("a", b"1")], None])
    script = 'echo "${JOB_KEY-unset} $JOB_KEY_BASE64 $JOB_HEADERS"; exit $(cat)'
    command = [*work_command(stage), "--reject-code", "65", "--until-empty", "--", "sh", "-c", script]
    said = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=True).stdout
    assert said.splitlines() == ['ann YW5u [["a", "1"]]', "unset AA== []"]
    assert stage.letters() == {"65": "Reject"}


def test_a_worker_of_commands_runs_only_what_is_due_until_it_is_idle(stage):
    stage.send([b"later", b"now"], due=[timedelta(hours=1), None])
    command = [*work_command(stage), "--until-idle", "--", "cat"]
    assert subprocess.run(command, capture_output=True, timeout=TIMEOUT_S, check=True).stdout == b"now"
    both = subprocess.run([*command[:-2], "--until-empty", "--", "cat"], capture_output=True, check=False)
    assert both.returncode == 2 and b"either" in both.stderr


def test_a_command_that_outlasts_the_close_timeout_is_ended_with_a_warning(stage):
    stage.send([b"slow"])
    command = [*work_command(stage), "--close-timeout", "50ms", "--", "sh", "-c", "echo begun; sleep 600"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as worker:
        worker.stdout.readline()
        worker.terminate()
        said = worker.communicate(timeout=TIMEOUT_S)[1]
    assert "close_timeout_ms=50, and will run again" in " ".join(said.split()) and worker.returncode == 0


# --- interceptors ---


def test_a_handler_runs_in_a_span_under_the_one_that_sent_its_job(stage):
    class Broken(JobInterceptor):
        def around(self, job, queue):
            raise OSError("this must not fail the job")

    def handle(job):
        get_current_span().set_attribute("value", job.value.decode())
        handlers.plain(job)

    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    stage.send([b"return", b"raise"], interceptors=[TracingProducer(provider)])
    with stage.consumer(interceptors=[TracingWorker(provider), Broken()]) as queue:
        queue.run(handle, until="empty")
    *sent, returned, raised = exporter.get_finished_spans()
    assert [each.parent.span_id for each in (returned, raised)] == [each.context.span_id for each in sent]
    assert (returned.attributes["value"], returned.status.status_code) == ("return", StatusCode.UNSET)
    assert (raised.attributes["error.type"], raised.status.status_code) == ("PaymentError", StatusCode.ERROR)
    assert stage.letters() == {"raise": "PaymentError"}


def test_the_letter_of_a_job_that_failed_in_a_child_has_the_childs_traceback(stage):
    stage.send([b"raise", b"reject"])
    with stage.consumer() as queue:
        queue.run(handlers.plain, processes=1, until="empty")
    texts = [
        dict(each.headers)["error.traceback"].decode() for each in stage.cluster.records(f"{stage.name}.dead")
    ]
    assert ["in end_as" in each and "queues/" not in each for each in texts] == [True, True]


def test_children_in_a_django_test_get_a_warning_about_the_real_database(stage, caplog, monkeypatch):
    monkeypatch.setitem(sys.modules, "django.core.mail", SimpleNamespace(outbox=[]))
    with stage.consumer() as queue:
        queue.run(handlers.nothing, processes=1, until="empty")
    wait_until(lambda: "the real database" in caplog.text)
