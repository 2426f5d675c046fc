"""A queue's worker inside an application: its hooks, its children, and how a service manager ends it."""

import asyncio
import logging
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from fractions import Fraction
from functools import partial
from threading import Event

import flask
import pytest

import streamkeep
from streamkeep.blocking import Postpone, Retry
from streamkeep.errors import StoppedError
from streamkeep.serializers import SchemaRegistryError
from tests.integration.test_queue_handlers import (
    TIMEOUT_S,
    cluster,
    killed_afterwards,
    stage,
    wait_until,
    work_command,
)
from tests.support import worker_programs as programs
from tests.support.own_signals import own_handler
from tests.support.processes.service import terminate_all
from tests.support.schema_files import FileSchemas

__all__ = ["cluster", "stage"]
pytestmark = pytest.mark.process


def run(stage, handler, **arguments):
    async def main():
        async with stage.consumer(streamkeep.QueueConsumer) as queue:
            await queue.run(handler, until="empty", **arguments)

    asyncio.run(main())


# --- hooks ---

PLACES = {
    "thread": (programs.write, programs.connect, programs.transaction, None),
    "task": (programs.write_later, programs.connect_later, programs.transaction, None),
    "child": (programs.write, programs.connect, programs.transaction, 1),
    "task in a child": (programs.write_later, programs.connect_later, programs.async_transaction, 1),
}


@pytest.mark.parametrize("place", PLACES)
def test_the_hooks_run_where_the_handler_runs_and_decide_its_job(stage, tmp_path, place):
    *functions, processes = PLACES[place]
    handler, initializer, around = (partial(each, tmp_path / "log") for each in functions)
    stage.send([b"bad", b"conflict", b"good"])
    run(stage, handler, initializer=initializer, around=around, processes=processes)
    threads, events = zip(
        *(each.split(" ", 1) for each in (tmp_path / "log").read_text().splitlines()), strict=True
    )
    assert len(set(threads)) == 1
    assert events == (
        "initialized",
        "write connection bad",
        "rollback bad",
        "write connection conflict",
        "write connection good",
        "commit good",
    )
    assert stage.letters() == {"bad": "OSError", "conflict": "LookupError"}


def test_each_thread_is_initialized_once(stage, tmp_path):
    run(stage, programs.nothing, initializer=partial(programs.connect, tmp_path / "log"), concurrency=3)
    lines = (tmp_path / "log").read_text().splitlines()
    assert len(lines) == len(set(lines)) == 3


@pytest.mark.parametrize(("processes", "error"), [(None, LookupError), (1, ChildProcessError)])
def test_an_initializer_that_fails_ends_the_run_and_costs_no_job_anything(stage, processes, error):
    stage.send([b"job"])
    with stage.consumer() as queue, pytest.raises(error, match="no settings"):
        queue.run(programs.nothing, initializer=programs.refuse, processes=processes)
    assert queue.metrics().received == 0


def test_a_coroutine_that_would_run_outside_of_the_hook_fails_its_job(stage, tmp_path):
    stage.send([b"job"])
    run(stage, lambda job: programs.write_later(tmp_path / "log", job), around=nullcontext)
    assert (stage.letters(), list(tmp_path.iterdir())) == ({"job": "TypeError"}, [])


@pytest.mark.parametrize("source", ["run", "initializer", "child"])
@pytest.mark.parametrize("handler", [programs.use_flask, programs.use_flask_later])
def test_each_job_gets_an_application_context_of_flask_instead_of_sharing_one(stage, handler, source):
    stage.send([b"1", b"2"])
    if source == "run":
        with flask.Flask(__name__).app_context():
            run(stage, handler, around=nullcontext)
    else:
        run(stage, handler, initializer=programs.enter_flask, processes=1 if source == "child" else None)
    assert stage.describe().acknowledged == 2


# --- children ---


def test_a_childs_event_loop_delivers_while_it_waits_for_a_job(stage):
    stage.cluster.create_topic(f"{stage.name}.done", partitions=1)
    stage.send([b"1", b"2"])
    with ThreadPoolExecutor(1) as pool, stage.consumer() as queue:
        running = pool.submit(queue.run, partial(programs.forward, stage.cluster.bootstrap), processes=1)
        wait_until(lambda: len(stage.cluster.records(f"{stage.name}.done")) == 2)
        queue.stop()
        running.result()


@pytest.mark.parametrize("handler", [programs.forward, programs.forward_blocking])
def test_a_child_that_is_recycled_or_ended_first_delivers_what_its_jobs_sent(stage, handler):
    stage.cluster.create_topic(f"{stage.name}.done", partitions=1)
    stage.send([b"1", b"2", b"3", b"4"])
    run(stage, partial(handler, stage.cluster.bootstrap), processes=1, max_jobs_per_process=2)
    assert len(stage.cluster.records(f"{stage.name}.done")) == 4


@pytest.mark.parametrize("answer", ["schema", "refusal"])
def test_a_child_that_cannot_get_a_schema_fails_no_job(stage, tmp_path, answer):
    stage.send([b"job"])
    options = {"value_serializer": FileSchemas(tmp_path), "max_processing_ms": 60_000}
    with ThreadPoolExecutor(1) as pool, stage.consumer(**options) as queue:
        running = pool.submit(queue.run, programs.nothing, processes=1, max_jobs_per_process=1, until="empty")
        wait_until(lambda: queue.metrics().released > 1)
        (tmp_path / answer).touch()
        with pytest.raises(SchemaRegistryError) if answer == "refusal" else nullcontext():
            running.result()
        counts = queue.metrics()
    assert (counts.acknowledged, counts.retried, counts.dead) == (answer == "schema", 0, 0)


# --- stopping ---


@pytest.mark.parametrize(("kind", "code"), [("service", 0), ("bounded", 1), ("asyncio", 1)])
def test_sigterm_to_every_process_lets_the_job_finish_and_only_a_bounded_run_fails(
    stage, tmp_path, capfd, kind, code
):
    stage.send([bytes(tmp_path / "go"), bytes(tmp_path / "never")])
    command = [sys.executable, "-m", programs.__name__, stage.cluster.bootstrap, stage.name, kind]
    with killed_afterwards(command) as worker:
        assert worker.stdout.readline() == "started\n"
        terminate_all(worker.pid)
        stage.describe()  # The signals arrive while the job still runs.
        (tmp_path / "go").touch()
        assert worker.wait(TIMEOUT_S) == code
    assert (stage.describe().acknowledged, stage.describe().dead) == (1, 0)
    assert ("StoppedError" in capfd.readouterr().err) == bool(code)


@pytest.mark.parametrize(("flags", "code"), [([], 0), (["--until-empty"], 130)])
def test_a_command_that_is_signalled_with_its_worker_has_not_failed(stage, flags, code):
    stage.send([b"job"])
    script = "echo started; exec sleep 600"
    with killed_afterwards(
        [*work_command(stage), *flags, "--max-failures", "1", "--", "sh", "-c", script]
    ) as worker:
        assert worker.stdout.readline() == "started\n"
        terminate_all(worker.pid)
        assert worker.wait(TIMEOUT_S) == code
    assert (stage.describe().waiting, stage.describe().dead) == (1, 0)


@pytest.mark.parametrize("until", [None, "empty"])
def test_a_program_may_stop_its_own_run_but_the_consumer_does_not_pretend_to_run_again(stage, until):
    stage.send([b"1", b"2"])
    with stage.consumer() as queue:
        queue.run(lambda job: queue.stop(), until=until)
        with pytest.raises(StoppedError):
            queue.run(programs.nothing, until=until)


@pytest.mark.parametrize("cause", ["handler", "Ctrl-C", "the program", "a program with asyncio"])
def test_a_bounded_run_in_another_thread_raises_only_if_a_signal_may_have_stopped_it(stage, caplog, cause):
    stage.send([b"job"])
    started = Event()

    def postpone(_job):
        started.set()
        raise Postpone(after_ms=600_000)

    async def stop():
        queue.stop()

    with ThreadPoolExecutor(1) as thread, stage.consumer() as queue:
        run = thread.submit(queue.run, postpone, until="empty")
        assert started.wait(TIMEOUT_S)
        if cause == "handler":
            with own_handler(queue.stop):
                signal.raise_signal(signal.SIGTERM)
        elif cause == "Ctrl-C":
            try:
                signal.default_int_handler(signal.SIGINT, None)
            except KeyboardInterrupt:
                queue.stop()
        elif cause == "the program":
            queue.stop()
        else:
            asyncio.run(stop())
        assert isinstance(run.exception(TIMEOUT_S), type(None) if "program" in cause else StoppedError)
    wait_until(lambda: ("work may be left" in caplog.text) == ("program" in cause))  # Another thread logs it.


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGQUIT])
def test_a_bounded_run_raises_after_the_other_signals_that_end_a_program(stage, number):
    stage.send([b"job"])

    async def hang_up(_job):
        signal.raise_signal(number)
        raise Postpone(after_ms=600_000)

    async def main():
        async with stage.consumer(streamkeep.QueueConsumer) as queue:
            with own_handler(queue.stop, number), pytest.raises(StoppedError):
                await queue.run(hang_up, until="empty")

    asyncio.run(main())


@pytest.mark.parametrize(
    ("handler", "around", "processes"),
    [
        (programs.nothing, programs.no_manager, None),
        (asyncio.sleep, programs.no_manager, None),
        (programs.nothing, partial(programs.async_transaction, "unused"), 1),
    ],
)
def test_a_hook_without_a_fitting_context_manager_ends_the_worker_and_spares_the_other_jobs(
    stage, handler, around, processes
):
    stage.send([b"job"] * 20)
    with pytest.raises(TypeError, match=r"`around` .* context manager"):
        run(stage, handler, around=around, processes=processes)
    assert stage.describe().dead <= 3


def test_a_hook_that_cannot_take_a_job_is_refused_before_it_fails_any(stage):
    with stage.consumer() as queue, pytest.raises(TypeError, match="around must take the job"):
        queue.run(programs.nothing, around=flask.Flask(__name__).app_context, until="empty")


def test_a_service_that_is_stopped_before_it_runs_ends_normally(stage):
    with stage.consumer() as queue:
        queue.stop()
        assert queue.run(programs.nothing) is None


# --- defaults ---


def test_every_dead_letter_of_a_burst_of_failures_is_logged_as_an_error(stage, caplog):
    stage.send([b"job"] * 10)
    run(stage, lambda job: {}["customer"], concurrency=10)
    errors = [each for each in caplog.records if each.levelno == logging.ERROR]
    assert [each.exc_info[0] for each in errors] == [KeyError] * 10


@pytest.mark.parametrize("kind", [Retry, Postpone])
def test_a_computed_delay_is_rounded_up(kind):
    assert [kind(after_ms=each).after_ms for each in (250.0, 0.2, Fraction(5, 2))] == [250, 1, 3]
    for wrong in (float("nan"), float("inf"), -1, True, "5"):
        with pytest.raises(ValueError, match="after_ms"):
            kind(after_ms=wrong)
