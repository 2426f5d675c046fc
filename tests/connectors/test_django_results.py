"""Stored results of Django's tasks, on SQLite and PostgreSQL. `make test-django` runs these."""

import signal
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager

import pytest

from streamkeep.blocking import Admin
from streamkeep.testing import Cluster
from tests.connectors.postgres_server import PASSWORD
from tests.integration.frameworks.test_django_tasks import Project
from tests.support.documents import TIMEOUT_S
from tests.support.ports import reserve_address
from tests.support.web_services import until

pytestmark = pytest.mark.process

SETTINGS = "--settings=task_project.result_settings"
REPORT = """
from django.tasks import default_task_backend
from streamkeep_django.results.models import StoredResult
for row in StoredResult.objects.order_by("enqueued_at"):
    result = default_task_backend.get_result(row.id)
    print(result.task.name, result.status, result.attempts, len(result.errors))
"""


class ResultProject(Project):
    def manage(self, *arguments, **options):
        return super().manage(*arguments, SETTINGS, **options)

    @contextmanager
    def working(self, *flags):
        """Run a worker during the block, and require that SIGTERM then stops it cleanly."""
        command = [sys.executable, "-m", "django", "streamkeep_worker", SETTINGS, *flags]
        with subprocess.Popen(command, cwd=self.home, env=self.environment()) as worker:
            try:
                yield
                worker.terminate()
                assert worker.wait(TIMEOUT_S) == 0
            finally:
                worker.kill()


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture
def project(cluster, db, tmp_path):
    project = ResultProject(cluster, tmp_path)
    login = {"HOST": "127.0.0.1", "PORT": db.server.port, "USER": "postgres", "PASSWORD": PASSWORD}
    project.settings["DATABASE"] = {"ENGINE": "django.db.backends.postgresql", "NAME": db.name, **login}
    return project


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"DATABASE": {"ENGINE": "django.db.backends.sqlite3", "TEST": {"NAME": "test.db"}}, "USE_TZ": False},
    ],
    ids=["postgresql", "sqlite"],
)
def test_results_keep_their_promises(project, settings):
    assert "\nOK\n" in project.manage(
        "test", "task_project.result_cases", "task_project.outbox_cases", **settings
    )


def test_a_task_fails_when_it_becomes_a_dead_letter_and_a_redrive_resumes_it(project):
    assert "manage.py migrate" in project.work(status=1)
    project.manage("migrate")
    project.settings["OPTIONS"]["worker"] |= {"max_failures": 2, "max_losses": 2}
    project.run("succeed_at.enqueue(3); refuse.enqueue()")
    project.work("--concurrency=2")
    assert project.run(REPORT).splitlines() == ["succeed_at FAILED 2 2", "refuse FAILED 1 1"]
    with Admin(project.cluster.bootstrap) as admin:
        admin.redrive_queue(f"{project.prefix}default")
    project.run("from task_project.result_urls import crash; crash.enqueue()")
    project.work("--processes=1")
    assert project.run(REPORT).splitlines() == [
        "succeed_at SUCCESSFUL 3 2",
        "refuse FAILED 2 2",
        "crash FAILED 2 1",
    ]


@pytest.mark.parametrize(("name", "flag"), [("hang", "--processes=1"), ("hang_async", "--concurrency=2")])
def test_a_task_that_exceeds_its_time_limit_fails_with_a_timeout(project, name, flag):
    project.manage("migrate")
    project.settings["OPTIONS"]["worker"] |= {"max_failures": 1, "max_processing_ms": 2_000}
    project.run(f"from task_project.result_urls import {name}; {name}.enqueue()")
    project.work(flag)
    report = project.run(f"{REPORT}print([each.exception_class_path for each in result.errors[-1:]])")
    assert f"{name} FAILED" in report and "builtins.TimeoutError" in report


COMMIT = """
import os, signal
from django.db import transaction
from streamkeep_django import outbox, sender
die = lambda *_: os.kill(os.getpid(), signal.SIGKILL)
{before}
with transaction.atomic():
    {first}
    for number in range(60):
        echo.using(queue_name=("default", "mail")[number % 2]).enqueue({name!r}, number)
{after}
"""


@pytest.mark.parametrize("database", ["postgresql", "sqlite"])
def test_the_outbox_runs_each_committed_task_once_whatever_happens_to_its_process(project, database):
    def commit(name, before="", first="", after="", **options):
        project.run(COMMIT.format(name=name, before=before, first=first, after=after), **options)

    def finished():
        lines = (project.home / "events").read_text().splitlines()
        return sum("task_finished" in each for each in lines)

    if database == "sqlite":
        del project.settings["DATABASE"]
    project.manage("migrate")
    killed = {"status": -signal.SIGKILL}
    commit(
        "killed with a claim",
        before="outbox.Claim.renew, outbox.CLAIM, sender.RENEW_S = die, outbox.timedelta(seconds=2), 0",
        after="signal.pause()",
        **killed,
    )
    commit("killed at the commit", first="transaction.on_commit(die)", **killed)
    # With these timeouts, a request or an exit that waited for the cluster would never end.
    absent = {"bootstrap": reserve_address(), "producer": {"delivery_timeout_ms": 3_600_000}}
    commit("without a cluster", OPTIONS=project.settings["OPTIONS"] | absent)
    queues = "--queue=default", "--queue=mail"
    with project.working(*queues), project.working(*queues):
        commit("beside two workers")
        until(lambda: finished() >= 240)
    project.run("pass_on.enqueue(3)", OPTIONS=project.settings["OPTIONS"] | absent)
    project.work(*queues)
    runs = Counter(str(each[4]) for each in project.take_events("task_finished"))
    assert len(runs) == 244 and set(runs.values()) == {1}
    assert sum(len(project.cluster.records(project.prefix + each)) for each in ("default", "mail")) == 244
