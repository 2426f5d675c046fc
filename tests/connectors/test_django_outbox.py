"""With default options, a task runs if and only if its transaction commits. `make test-django` runs these."""

import os

import pytest

from streamkeep import Acl
from streamkeep.blocking import Admin
from streamkeep.testing import Cluster
from tests.connectors.postgres_server import PASSWORD
from tests.integration.frameworks.test_django_tasks import Project
from tests.support.ports import reserve_address
from tests.support.release import LAST_RELEASE, PACKAGES, unpack_packages

pytestmark = pytest.mark.process

WITH_RESULTS = ["streamkeep_django", "streamkeep_django.results", "task_project"]
PREAMBLE = """
import time
from contextlib import suppress
from django.db import connection, connections, transaction
from django.db.transaction import atomic
def attempt(name):
    try:
        echo.enqueue(name)
    except transaction.TransactionManagementError:
        print("refused", name)
def drain():
    from streamkeep_django.models import entries
    while entries().exists():
        time.sleep(0.01)
"""


def sqlite(name, **settings):
    return {"ENGINE": "django.db.backends.sqlite3", "NAME": name, **settings}


class DatabaseProject(Project):
    release = None
    """The folder of an earlier release, whose code then runs."""

    def environment(self, **settings):
        variables = super().environment(**settings)
        earlier = [str(self.release / each) for each in PACKAGES if self.release]
        return variables | {"PYTHONPATH": os.pathsep.join([*earlier, variables["PYTHONPATH"]])}

    def run(self, program, **options):
        return super().run(PREAMBLE + program, **options)

    def run_in_outage(self, program):
        return self.run(program, OPTIONS=self.settings["OPTIONS"] | {"bootstrap": reserve_address()})

    def migrate(self):
        for alias in self.settings["DATABASES"]:
            self.manage("migrate", f"--database={alias}")

    def finish(self, *flags):
        """Run a worker, and return the first argument of each task that has run."""
        self.work(*flags)
        return sorted(each[4][0] for each in self.take_events("task_finished"))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture
def project(cluster, tmp_path):
    project = DatabaseProject(cluster, tmp_path)
    project.settings["DATABASES"] = {"default": sqlite("db")}
    return project


def use_postgresql(project, db, **settings):
    login = {"HOST": "127.0.0.1", "PORT": db.server.port, "USER": "postgres", "PASSWORD": PASSWORD}
    engine = {"ENGINE": "django.db.backends.postgresql", "NAME": db.name}
    project.settings["DATABASES"] = {"default": engine | login | settings}


ORDERS = """
with atomic():
    echo.enqueue("committed")
    with suppress(KeyError), atomic():
        echo.enqueue("behind a savepoint")
        raise KeyError
with suppress(KeyError), atomic():
    echo.enqueue("rolled back")
    raise KeyError
echo.enqueue("outside")
"""


def test_only_committed_tasks_run_also_after_an_outage_and_without_results(project):
    project.migrate()
    project.run_in_outage(ORDERS)
    assert project.finish() == ["committed", "outside"]


def test_without_the_outbox_a_rollback_still_takes_its_task_back(project):
    project.settings["OPTIONS"]["outbox"] = False
    project.run(ORDERS)
    assert project.finish() == ["committed", "outside"]


def test_a_missing_application_or_table_is_named_before_a_task_is_lost(project):
    for command in (["check"], ["shell", "-c", "from task_project.tasks import *; echo.enqueue()"]):
        said = project.manage(*command, status=1, INSTALLED_APPS=["task_project"], IMPORTS_TASKS=True)
        assert "needs 'streamkeep_django' in INSTALLED_APPS" in said
    order = """
connection.cursor().execute("create table orders (id)")
try:
    with atomic():
        connection.cursor().execute("insert into orders values (1)")
        echo.enqueue()
finally:
    print(connection.cursor().execute("select id from orders").fetchall())
"""
    said = project.run(order, status=1)
    assert said.startswith("[]\n") and "manage.py migrate" in said
    assert "manage.py migrate" in project.work(status=1)


def test_a_worker_that_may_not_write_says_so_at_its_start(tmp_path):
    with Cluster(secure=True) as cluster, Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        project = DatabaseProject(cluster, tmp_path)
        login = {"ca": str(cluster.tls.ca_file), "name": "shop", "password": "a long password"}
        project.settings |= {"DATABASES": {"default": sqlite("db")}, "LOGIN": login}
        project.migrate()
        denial = Acl("User:shop", "write", "topic", f"{project.prefix}mail", deny=True)
        admin.create_user("shop", login["password"])
        admin.add_acls([denial, *(Acl("User:shop", "all", each, "*") for each in ("topic", "group"))])
        assert f"may not write to {denial.name}," in project.work("--queue=default", "--queue=mail", status=1)
        project.work()


@pytest.mark.parametrize("flag", ["--concurrency=1", "--processes=1"])
def test_cancelled_tasks_use_up_no_rate(project, flag):
    project.settings["INSTALLED_APPS"] = WITH_RESULTS
    project.migrate()
    with Admin(project.cluster.bootstrap) as admin:
        admin.create_queue(name := f"{project.prefix}default", name, rate="1/h")
    project.run("""
cancelled = [echo.enqueue("cancelled") for _ in range(5)]
drain()
assert all(echo.get_backend().cancel(each.id) for each in cancelled)
echo.enqueue("wanted")
""")
    assert project.finish(flag) == ["wanted"]


def test_a_transaction_that_reads_and_then_writes_does_not_collide_with_the_sender_in_sqlite(project):
    project.migrate()
    project.run("""
for number in range(100):
    with atomic():
        connection.cursor().execute("select * from django_migrations").fetchall()
        time.sleep(0.002)
        echo.enqueue(number)
drain()
""")
    assert project.finish() == list(range(100))


def test_a_transaction_of_another_database_is_refused(project):
    project.settings["DATABASES"]["other"] = sqlite("other")
    project.migrate()
    said = project.run("""
with atomic(using="other"):
    attempt("other")
    with atomic():
        attempt("nested")
    transaction.on_commit(lambda: attempt("afterwards"), using="other")
transaction.set_autocommit(False, using="other")
attempt("manual")
""")
    assert said.splitlines() == ["refused other", "refused nested", "refused manual"]
    assert project.finish() == ["afterwards"]


def test_the_transactions_of_one_atomic_request_count_as_one(project):
    project.settings["DATABASES"] = {
        each: sqlite(each, ATOMIC_REQUESTS=True) for each in ("default", "other")
    }
    project.migrate()
    said = project.run("""
from django.core.handlers.base import BaseHandler
def view(name):
    attempt(name)
    with atomic(using="other"):
        attempt("savepoint")
    assert name == "succeeds"
for name in ("succeeds", "fails"):
    with suppress(AssertionError):
        BaseHandler().make_view_atomic(view)(name)
""")
    assert said.splitlines() == ["refused savepoint"] * 2 and project.finish() == ["succeeds"]


def test_a_router_for_tenants_cannot_hide_a_task_from_the_senders(project):
    project.settings["DATABASES"]["other"] = sqlite("other")
    project.settings["DATABASE_ROUTERS"] = ["task_project.routers.Tenants"]
    project.migrate()
    said = project.run("""
from task_project.routers import current
current.tenant = "other"
attempt("outside")
with atomic(using="other"):
    attempt("inside")
""")
    assert "refused inside" in said and project.finish() == ["outside"]


@pytest.mark.parametrize("database", ["postgresql", "routed"])
def test_the_last_release_and_this_one_send_each_others_tasks(project, db, tmp_path, database):
    if database == "postgresql":
        use_postgresql(project, db)
    else:
        project.settings["DATABASES"]["other"] = sqlite("other")
        project.settings["DATABASE_ROUTERS"] = ["task_project.routers.ResultsApart"]
    project.settings["INSTALLED_APPS"] = WITH_RESULTS
    project.settings["OPTIONS"]["outbox"] = True
    project.release = earlier = unpack_packages(LAST_RELEASE, tmp_path / "release")
    project.migrate()
    project.run_in_outage("import streamkeep_django.results.outbox; echo.enqueue('left behind')")
    project.release = None
    project.migrate()
    project.release = earlier
    project.run_in_outage("echo.enqueue('old web')")
    project.release = None
    assert project.finish() == ["left behind", "old web"]
    project.run_in_outage("echo.enqueue('new web')")
    project.manage("migrate", "streamkeep_django", "zero")
    project.release = earlier
    project.migrate()
    assert project.finish() == ["new web"]


def test_a_process_that_ends_in_the_middle_of_a_backlog_repeats_no_task(project):
    project.migrate()
    project.run("""
import threading
from streamkeep_django import sender
sender.CLOSE_S, is_sending = 0, threading.Event()
def slowly(self, *arguments, outcome_of=sender.Sender._outcome_of):
    is_sending.set()
    time.sleep(0.01)
    return outcome_of(self, *arguments)
sender.Sender._outcome_of = slowly
with atomic():
    for number in range(150):
        echo.enqueue(number)
is_sending.wait()
""")
    assert project.finish() == list(range(150))


@pytest.mark.parametrize(
    "forking",
    [
        "child = fork.Process(target=enqueue); child.start(); child.join()",
        "with fork.Pool(1) as pool: pool.apply(enqueue)",
    ],
)
def test_a_forked_child_that_ends_while_it_sends_repeats_no_task(project, forking):
    project.migrate()
    project.run(f"""
import multiprocessing, threading, __main__
from streamkeep_django import sender
fork, is_stored = multiprocessing.get_context("fork"), threading.Event()
def slowly(self, *arguments, outcome_of=sender.Sender._outcome_of):
    outcome = outcome_of(self, *arguments)
    is_stored.set()
    time.sleep(0.5)
    return outcome
sender.Sender._outcome_of = slowly
def enqueue():
    echo.enqueue("once")
    is_stored.wait()
enqueue.__module__, __main__.enqueue = "__main__", enqueue
{forking}
""")
    assert project.finish() == ["once"]


def test_the_work_of_sending_a_task_does_not_grow_with_the_backlog(project):
    project.migrate()
    said = project.run("""
from django.db.backends.signals import connection_created
from django.tasks import signals
signals.task_enqueued.disconnect(note_signal)
connection.ensure_connection()
steps = []
def count(connection, **_):
    connection.connection.set_progress_handler(lambda: steps.append(1), 100)
connection_created.connect(count)
for tasks in (200, 2_000):
    steps.clear()
    with atomic():
        for _ in range(tasks):
            echo.enqueue()
    drain()
    print(len(steps) / tasks)
""")
    small, large = map(float, said.split())
    assert 0 < large < 1.5 * small


def test_sentry_traces_none_of_the_senders_queries(project):
    project.migrate()
    said = project.run("""
import sentry_sdk, threading
from django.db.backends.signals import connection_created
from sentry_sdk.transport import Transport
class Nowhere(Transport):
    def capture_envelope(self, envelope): pass
sentry_sdk.init("http://key@127.0.0.1:9/1", transport=Nowhere, traces_sample_rate=1)
sampled = set()
def note(execute, *arguments):
    sampled.add((threading.current_thread().name, sentry_sdk.get_traceparent().endswith("-1")))
    return execute(*arguments)
connection.close()
connection_created.connect(lambda connection, **_: connection.execute_wrappers.append(note), weak=False)
with sentry_sdk.start_span(name="request"):
    echo.enqueue()
drain()
print(sorted(sampled))
""")
    assert "('MainThread', True)" in said and "('streamkeep-outbox', False)" in said
    assert "('streamkeep-outbox', True)" not in said


def test_a_polling_sender_leaves_the_pool_to_others(project, db):
    use_postgresql(project, db, OPTIONS={"pool": {"min_size": 1, "max_size": 1}})
    project.migrate()
    project.run("""
echo.enqueue("first")
connection.close()
with echo.get_backend().outbox_sender().polling(["default"]):
    from streamkeep_django.models import entries
    while entries().exists():
        connection.close()
        time.sleep(0.01)
    connection.close()
""")
    assert project.finish() == ["first"]
