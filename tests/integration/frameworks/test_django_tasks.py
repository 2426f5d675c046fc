"""The backend for `django.tasks`, beside Django's own immediate backend. `make test-django` runs these."""

import asyncio
import json
import logging
import os
import subprocess
import sys
import uuid
from pathlib import Path

import pytest

from streamkeep import blocking
from streamkeep.testing import Cluster
from tests.support.documents import ROOT, TIMEOUT_S, blocks
from tests.support.schedules import backdate
from tests.support.web_services import service_of

pytest.importorskip("django.tasks", reason="Django 6 needs Python 3.12; `make test-django` installs one")
pytestmark = pytest.mark.process

IMMEDIATE = "django.tasks.backends.immediate.ImmediateBackend"


class Project:
    """`task_project`, with topics of its own."""

    def __init__(self, cluster, home):
        self.cluster, self.home, self.prefix = cluster, home, f"{uuid.uuid4().hex[:8]}."
        worker = {"backoff_ms": 10, "max_failures": 3}
        self.settings = {"OPTIONS": {"bootstrap": cluster.bootstrap, "prefix": self.prefix, "worker": worker}}
        for name in ("default", "mail"):
            cluster.create_topic(self.prefix + name, partitions=1)

    def environment(self, **settings):
        return os.environ | {
            "PROJECT": json.dumps(self.settings | settings),
            "PYTHONPATH": str(Path(__file__).parent),
            "DJANGO_SETTINGS_MODULE": "task_project.settings",
        }

    def manage(self, *arguments, status=0, **settings):
        command = [sys.executable, "-W", "error::ResourceWarning", "-m", "django", *arguments]
        options = {"cwd": self.home, "env": self.environment(**settings), "timeout": TIMEOUT_S, "text": True}
        done = subprocess.run(command, capture_output=True, check=False, **options)
        assert done.returncode == status and "ResourceWarning" not in done.stderr, done.stderr
        return done.stdout + done.stderr

    def run(self, program, **options):
        return self.manage("shell", "-v0", "-c", f"from task_project.tasks import *\n{program}", **options)

    def work(self, *flags, **options):
        return self.manage("streamkeep_worker", "--until-empty", *flags, **options)

    def take_events(self, *kinds):
        events = list(map(json.loads, (self.home / "events").read_text().splitlines()))
        (self.home / "events").unlink()
        return [each for each in events if not kinds or each[0] in kinds]

    def letters(self):
        return [dict(each.headers) for each in self.cluster.records(f"{self.prefix}default.dead")]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture
def project(cluster, tmp_path):
    return Project(cluster, tmp_path)


def test_the_guide_prints_what_it_shows(tmp_path):
    with service_of("docs/guides/django.md", tmp_path) as service:
        service.serve("Booting worker")
        service.follow_guide()


def test_the_tests_of_the_example_pass_and_leave_the_real_database_alone(tmp_path):
    command = [sys.executable, "-m", "examples.django_shop.manage", "test", "examples.django_shop.tests"]
    variables = os.environ | {"PYTHONPATH": str(ROOT)}
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "Ran 1 test" in done.stderr, done.stderr
    assert not list(tmp_path.iterdir())
    (shown,) = (each.text for each in blocks("docs/guides/django.md") if each.title == "tests.py")
    assert (ROOT / "examples/django_shop/tests.py").read_text().endswith(shown)


@pytest.mark.parametrize("flags", [["--concurrency=2"], ["--processes=1"]])
def test_tasks_and_signals_see_what_they_do_with_the_immediate_backend(project, flags):
    calls = """
echo.enqueue(1, 2.5, 2**70, None, (True, "é\\ud83d"), b"text", task={"a": []})
import asyncio; asyncio.run(echo_later.aenqueue("awaited"))
refuse.enqueue()
"""
    project.run(calls, BACKEND=IMMEDIATE)
    expected = sorted(project.take_events(), key=str)
    project.run(calls)
    project.work(*flags)
    assert len(expected) == 9
    assert sorted(project.take_events(), key=str) == expected
    assert [each["error.cause"] for each in project.letters()] == [b"rejected"]


def test_a_subclass_can_assign_what_the_backend_supports(project):
    program = """
from django.tasks import task_backends
for name in ("defer", "async_task", "priority", "get_result"):
    setattr(task_backends["default"], f"supports_{name}", True)
print(task_backends["default"].supports_get_result)
"""
    assert project.run(program).strip() == "True"


def test_a_task_that_raises_is_retried_under_its_id_and_then_becomes_a_dead_letter(project):
    lucky, unlucky = project.run("for n in (2, 9): print(succeed_at.enqueue(n).id)").split()
    project.work()
    attempts = [(lucky, 1), (lucky, 2), (unlucky, 1), (unlucky, 2), (unlucky, 3)]
    assert sorted(tuple(each[1:]) for each in project.take_events("attempt")) == sorted(attempts)
    (letter,) = project.letters()
    assert b'raise ValueError("not yet")' in letter["error.traceback"]
    assert f"task_project.tasks.succeed_at with the id {unlucky}".encode() in letter["error.traceback"]


def test_a_coroutine_is_cancelled_at_its_limit_and_a_requested_retry_is_not_reported_as_failed(project):
    project.settings["OPTIONS"]["worker"] |= {"max_processing_ms": 1_000, "max_failures": 2}
    project.run("hang.enqueue(); ask_again.enqueue()")
    project.work()
    events = project.take_events("cancelled", "task_finished")
    assert ["cancelled"] in events
    assert {each[2] for each in events if "ask_again" in each} == {"READY"}
    assert sorted(each["error.type"] for each in project.letters()) == [b"Retry", b"TimeoutError"]


@pytest.mark.parametrize("flag", ["--concurrency=2", "--processes=1"])
def test_a_task_can_pause_its_queue_without_failing(project, flag):
    project.run("call_partner.enqueue()")
    project.manage("streamkeep_worker", "--until-idle", flag)
    with blocking.Admin(project.cluster.bootstrap) as admin:
        info = admin.describe_queue(f"{project.prefix}default")
    assert info.pace.paused_for_ms and info.pace.pause_reason == "the partner is down"
    assert [each[2] for each in project.take_events("task_finished")] == ["READY"]


def test_a_task_that_one_test_has_patched_is_known_to_the_next(project):
    program = """
from unittest import mock
from streamkeep_django.worker import TaskHandler
value = b'{"id": "1", "task": "task_project.tasks.%s", "args": [], "kwargs": {}}'
job = lambda name: mock.Mock(value=value % name, timestamp_ms=0, delivery_count=1)
with mock.patch("task_project.tasks.echo"):
    try:
        TaskHandler()(job(b"echo"))
    except LookupError:
        print("patched")
print(TaskHandler()(job(b"echo")))
"""
    assert project.run(program).split("\n") == ["patched", "[(), {}]", ""]


@pytest.mark.parametrize("use_tz", [True, False])
def test_a_task_runs_in_its_queue_and_not_before_its_time(project, use_tz):
    program = """
from datetime import timedelta
due = timezone.now() + timedelta(seconds=4)
note_time.using(run_after=due).enqueue(due.timestamp())
echo.enqueue()
"""
    project.run(program, USE_TZ=use_tz)
    project.work("--queue", "mail", USE_TZ=use_tz)
    time, finished = project.take_events("time", "task_finished")
    assert time[1] >= 0
    assert finished[1:4] == ["note_time", "SUCCESSFUL", "mail"]


def test_the_worker_imports_and_calls_nothing_that_only_a_record_names(project):
    names = ("task_project.unloaded.hidden", "task_project.tasks.note")
    calls = [json.dumps({"id": "1", "task": each, "args": [], "kwargs": {}}).encode() for each in names]
    with blocking.Producer(project.cluster.bootstrap) as producer:
        garbage = [b"", b"\xff", b"[" * 100_000, b'{"id": "1", "task": "a", "args": "ab", "kwargs": {}}']
        producer.send_many(f"{project.prefix}default", calls + garbage).result()
    project.work()
    assert not list(project.home.iterdir())
    assert sorted(each["error.type"] for each in project.letters()) == [b"LookupError"] * 2 + [b"Reject"] * 4


def test_what_the_backend_cannot_do_is_refused_before_anything_is_stored(project):
    program = """
from datetime import timedelta
late = echo.using(run_after=timezone.now() + timedelta(days=30))
lacking = lambda: echo.using(priority=1), lambda: echo.get_result("1")
for attempt in (*lacking, lambda: echo.enqueue({1}), late.enqueue):
    try:
        attempt()
    except Exception as error:
        print(repr(error))
"""
    refusals = project.run(program).splitlines()
    for refusal, words in zip(refusals, ("priority", "results", "set", "retention_ms"), strict=True):
        assert words in refusal
    assert project.cluster.records(f"{project.prefix}default") == []


@pytest.mark.parametrize(
    ("flags", "settings", "words"),
    [
        (["--queue", "mails"], {}, "has no queue 'mails'; it has default, mail"),
        ([], {"OPTIONS": {"bootstrap": "x:1", "outbox": True}}, "needs a database"),
        ([], {"BACKEND": IMMEDIATE}, "must be 'streamkeep_django.TaskBackend'"),
        ([], {"OPTIONS": {"bootstrap": "x:1", "prefixes": ""}}, "OPTIONS'] is invalid"),
    ],
)
def test_a_worker_with_wrong_settings_says_which(project, flags, settings, words):
    assert words in project.work(*flags, status=1, **settings)


HANDLE = """
from unittest import mock
from streamkeep_django.worker import TaskHandler
value = b'{"id": "1", "task": "task_project.tasks.%s", "args": %s, "kwargs": {}}'
def handle(name, args=b"[]"):
    job = mock.Mock(value=value % (name, args), timestamp_ms=0, delivery_count=1, is_lost=False)
    try:
        print("returned", TaskHandler()(job))
    except Exception as error:
        print("raised", repr(error))
"""


@pytest.mark.parametrize("receiver", ["fail", "fail_later", "functools.partial(fail)"])
def test_a_receiver_that_fails_is_logged_and_changes_nothing_that_has_happened(project, receiver):
    program = f"""{HANDLE}
import functools
def fail(**_): raise ConnectionError("the store is down")
async def fail_later(**_): fail()
signals.task_finished.connect({receiver}, weak=False)
handle(b"echo")
with mock.patch("django.core.cache.caches.close_all", fail):
    from streamkeep_django.worker import like_a_request
    with like_a_request(None):
        handle(b"refuse")
"""
    said = project.run(program)
    assert said.startswith("returned [(), {}]\nraised Reject('no')\n")
    assert said.count("receiver failed") == 2 and "the store is down" in said


def test_enqueue_raises_the_error_of_a_receiver_as_djangos_own_backends_do(project):
    program = f"""{HANDLE}
def fail(**_): raise ConnectionError("the store is down")
signals.task_enqueued.connect(fail)
try:
    echo.enqueue()
except ConnectionError as error:
    print(error)
"""
    assert project.run(program) == "the store is down\n"


def test_a_task_is_run_through_the_call_of_its_class(project):
    program = f"""{HANDLE}
import task_project.tasks as tasks
tasks.echo, tasks.echo_later = NotedTask(func=echo.func), NotedTask(func=echo_later.func)
del echo, echo_later
handle(b"echo")
handle(b"echo_later", b"[7]")
"""
    assert project.run(program) == "returned [(), {}]\nreturned 7\n"
    assert project.take_events("call") == [["call", "echo"], ["call", "echo_later"]]


def test_django_hears_of_failures_as_from_its_own_backend(project):
    program = f"""{HANDLE}
def show(task_result, **_): print("last line", task_result.errors[0].traceback.splitlines()[-1])
signals.task_finished.connect(show)
handle(b"refuse")
handle(b"return_function")
"""
    refused, returned = (each for each in project.run(program).splitlines() if each.startswith("last line"))
    assert refused.endswith("Reject: no") and "TypeError" in returned


def test_the_list_of_dead_letters_names_their_tasks(project):
    project.run("refuse.enqueue()")
    project.work()
    command = [Path(sys.executable).with_name("streamctl"), "queue", "dead", f"{project.prefix}default"]
    shown = subprocess.check_output([*command, "--bootstrap", project.cluster.bootstrap], text=True)
    assert "task_project.tasks.refuse" in shown


def test_a_worker_that_runs_until_it_is_idle_leaves_later_tasks(project):
    later = "echo.using(run_after=timezone.now() + timezone.timedelta(days=1))"
    project.run(f"{later}.enqueue('later'); echo.enqueue('now')")
    project.manage("streamkeep_worker", "--until-idle")
    assert [each[4] for each in project.take_events("task_finished")] == [["now"]]


DIGEST = {"task": "task_project.periodic.digest", "args": [1], "kwargs": {"a": 2}, "cron": "0 3 29 2 *"}


@pytest.mark.parametrize("flag", ["--concurrency=1", "--processes=1"])
def test_a_schedule_in_the_settings_is_stored_and_its_tasks_have_their_own_ids_and_ticks(project, flag):
    project.settings["OPTIONS"]["schedules"] = {"digest": DIGEST}
    project.work("--queue=mail")
    with blocking.Admin(project.cluster.bootstrap) as admin:
        (stored,) = admin.list_schedules(queue := f"{project.prefix}mail")
    assert (stored.time_zone, stored.next_tick.hour, stored.last_tick) == ("Asia/Tokyo", 18, None)
    due = asyncio.run(backdate(project.cluster.bootstrap, queue, "digest"))
    project.run("from task_project.periodic import digest; digest.enqueue(1, a=2)")
    project.work("--queue=mail", flag)
    plain, scheduled = project.take_events("digest")
    assert (plain[2:], scheduled[2:]) == ([[1], {"a": 2}, None], [[1], {"a": 2}, due.timestamp()])
    assert len(scheduled[1]) == len(plain[1])


@pytest.mark.parametrize(
    ("change", "message"),
    [({"task": "task_project.tasks.note"}, "is not a task"), ({"schedule": 5}, "'schedule' is not one of")],
)
def test_an_invalid_schedule_stops_the_worker_and_names_the_setting(project, change, message):
    project.settings["OPTIONS"]["schedules"] = {"digest": DIGEST | change}
    output = project.work(status=1)
    assert "['schedules']['digest'] is invalid" in output and message in output


def test_the_check_warns_of_each_bad_schedule_and_of_bad_options(project):
    bad = {
        "misspelt": DIGEST | {"task": "task_project.periodic.digets"},
        "never": DIGEST | {"cron": "0 3 * *"},
        "unfit": DIGEST | {"task": "task_project.tasks.refuse"},
    }
    project.settings["OPTIONS"]["schedules"] = {"good": DIGEST | {"missed": "each"}, **bad}
    said = project.manage("check")
    assert said.count("streamkeep.W001") == 3 and all(f"['{name}']" in said for name in bad)
    project.settings["OPTIONS"]["worker"] = {"max_failure": 1}
    assert "streamkeep.W002" in project.manage("check")


def test_a_complete_list_of_schedules_removes_even_the_last_one(project):
    with blocking.Admin(project.cluster.bootstrap) as admin:
        for schedules in ({"digest": DIGEST}, {}):
            project.work("--queue=mail", OPTIONS=project.settings["OPTIONS"] | {"schedules": schedules})
            assert [each.name for each in admin.list_schedules(f"{project.prefix}mail")] == list(schedules)


@pytest.mark.parametrize("flag", ["--concurrency=2", "--processes=1"])
def test_one_worker_runs_several_queues_until_all_are_empty_and_logs_each_outcome(project, flag):
    refused = project.run("pass_on.enqueue(3); print(refuse.enqueue().id)").strip()
    said = project.work("--queue=default", "--queue=mail", "--queue=mail", "--log-tasks", flag)
    finished = [each[3] for each in project.take_events("task_finished") if each[1] == "pass_on"]
    assert sorted(finished) == ["default", "default", "mail", "mail"]
    assert said.count("] succeeded in") == 4
    for outcome in ("started (attempt 1)", "failed after", "failed for good"):
        assert said.count(f"task_project.tasks.refuse[{refused}] {outcome}") == 1


@pytest.mark.parametrize("flag", ["--concurrency=1", "--processes=1"])
def test_sentry_gets_one_event_for_a_failed_task_with_only_its_context(project, flag):
    calls = "serve_customer.enqueue('ann', fails=False); print(serve_customer.enqueue('bo', fails=True).id)"
    failed = project.run(calls).strip()
    project.work(flag, SENTRY=True)
    (event,) = (each for each in project.take_events() if isinstance(each, dict))
    assert event["transaction"] == "task_project.tasks.serve_customer"
    assert event["tags"] == {"bo": "seen", "queue": f"{project.prefix}default", "task_id": failed}


def test_sentry_gets_each_failed_attempt_if_the_worker_never_gives_up(project):
    project.settings["OPTIONS"]["worker"]["max_failures"] = None
    project.run("succeed_at.enqueue(3)")
    project.work(SENTRY=True, SENTRY_EVENT_LEVEL=logging.ERROR)  # The default of sentry-sdk 2.
    events = [each for each in project.take_events() if isinstance(each, dict)]
    assert [each["transaction"] for each in events] == ["task_project.tasks.succeed_at"] * 2
