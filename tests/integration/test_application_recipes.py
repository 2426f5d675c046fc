"""The recipes for servers that fork, and the outbox."""

import os
import runpy
import shlex
import sqlite3
import subprocess
import sys
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from unittest.mock import Mock

import pytest

from streamkeep.blocking import Producer
from streamkeep.testing import Cluster
from tests.support.documents import ROOT, TIMEOUT_S, Typist, blocks
from tests.support.ports import reserve_port
from tests.support.web_services import until
from tests.trials.forks.servers import NO_UWSGI, UWSGI

pytestmark = pytest.mark.process

FORKING = {each.title: each for each in blocks("docs/guides/forking-servers.md")}
SERVERS = [*FORKING["gunicorn"].commands(), *FORKING["uwsgi"].commands()]
SUBMIT = """
from celery import signals
from tasks import view

signals.worker_ready.connect(lambda **_: view.delay("/home"), weak=False)
"""


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture
def topic(cluster):
    return cluster.topic()


@pytest.fixture
def typist(cluster, topic, tmp_path):
    typist = Typist(tmp_path)
    typist.bootstrap = cluster.bootstrap
    for block in FORKING.values():
        if block.kind == "python":
            typist.write(block._replace(text=block.text.replace('"views"', repr(topic))))
    (tmp_path / ".venv").symlink_to(sys.prefix)
    return typist


@contextmanager
def running(line, home, environment):
    """Run a server, which must end cleanly on SIGTERM after the block."""
    with subprocess.Popen(shlex.split(line), cwd=home, env=environment) as server:
        try:
            yield
            server.terminate()
            assert server.wait(TIMEOUT_S) == 0
        finally:
            server.kill()


def status_of(port, path):
    connection = HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
    with closing(connection), suppress(ConnectionRefusedError):
        connection.request("GET", path)
        return connection.getresponse().status
    return None


def values(records):
    return sorted(each.value for each in records)


@pytest.mark.parametrize("line", SERVERS, ids=["gunicorn", "gevent", "uwsgi"])
def test_a_web_server_stores_its_record(cluster, topic, typist, tmp_path, line):
    environment = typist.environment()
    if line.startswith("uwsgi"):  # It embeds the system's Python, which does not know this environment.
        paths = [each for each in sys.path if each.startswith((str(ROOT), sys.prefix))]
        environment["PYTHONPATH"] = os.pathsep.join(paths)
        line = (UWSGI or pytest.skip(NO_UWSGI)) + line.removeprefix("uwsgi")
    port = reserve_port()
    with running(line.replace("8000", str(port)), tmp_path, environment):
        assert until(lambda: status_of(port, "/home")) == 204
        assert values(cluster.wait_for_records(topic, 1, timeout_s=TIMEOUT_S)) == [b"/home"]


def test_a_celery_task_stores_its_record(cluster, topic, typist, tmp_path):
    (tmp_path / "submit.py").write_text(SUBMIT)
    environment = typist.environment() | {"CELERY_BROKER_URL": "memory://"}
    with running(f"{FORKING['celery'].text} --include submit", tmp_path, environment):
        assert values(cluster.wait_for_records(topic, 1, timeout_s=TIMEOUT_S)) == [b"/home"]


def test_a_pool_delivers_its_records_when_its_block_ends(cluster, topic, typist, tmp_path):
    events = tmp_path / "events.py"
    events.write_text(events.read_text().replace("send_and_wait", "send"))
    typist.shell(".venv/bin/python pool.py")
    assert values(cluster.records(topic)) == [b"/about", b"/home"]


def test_the_outbox_keeps_a_job_until_it_is_stored(cluster, typist):
    (block,) = (each for each in blocks("docs/guides/from-celery.md") if each.title == "outbox.py")
    outbox = runpy.run_path(str(typist.write(block)))
    cluster.create_topic("orders")
    with closing(sqlite3.connect(":memory:")) as database, Producer(cluster.bootstrap) as producer:
        database.execute("CREATE TABLE orders (id INTEGER PRIMARY KEY, cents)")
        database.execute("CREATE TABLE outbox (id INTEGER PRIMARY KEY, value)")
        for cents in (250, 300):
            outbox["place_order"](database, cents)
        with pytest.raises(TimeoutError):
            outbox["relay"](database, Mock(send_and_wait=Mock(side_effect=TimeoutError)))
        for _ in range(2):
            outbox["relay"](database, producer)
    assert values(cluster.records("orders")) == [b"1", b"2"]
