"""Views and queries against a cluster: they wait or raise, but never answer from incomplete state."""

import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from streamkeep import Acl, Client, Password
from streamkeep.blocking import Admin, Producer
from streamkeep.connect.control.log import open_control
from streamkeep.errors import AuthorizationFailedError
from streamkeep.streams import App, NotOwnerError, NotReadyError, TopologyError, View, Window, tumbling
from streamkeep.streams.runtime import live_state, readiness, worker
from streamkeep.streams.runtime.registry import Registry
from streamkeep.streams.runtime.worker import on_loop
from streamkeep.testing import Cluster
from tests.integration.test_streams import running, send, until


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def topic(cluster):
    return cluster.topic(partitions=2, settings={"retention_ms": -1})


@contextmanager
def open_transaction(cluster, topic, partition):
    with Producer(cluster.bootstrap, transactional_id=topic) as producer:
        transaction = producer.begin_transaction()
        transaction.send(topic, b"99", key=b"aborted", partition=partition).result()
        yield transaction


def test_a_first_load_waits_behind_an_open_transaction(cluster, topic):
    names, app = cluster.topic(partitions=1), App(topic)
    table = app.table(names, key=str, value=str, everywhere=True)
    app.stream(topic, value=str).join(table, lambda _, name: name, on=str, latest=True).to(f"{topic}-out")
    send(cluster, topic, "a")
    with open_transaction(cluster, names, 0) as transaction, ThreadPoolExecutor(1) as thread:
        send(cluster, names, "ann", keys=[b"a"])
        run = thread.submit(app.run, cluster.bootstrap, until="end")
        with pytest.raises(NotReadyError, match="not loaded"):
            View(cluster.bootstrap, names, key=str, value=str, timeout="300ms")
        app.stop()
        assert run.result().read == 0
        run = thread.submit(app.run, cluster.bootstrap, until="end")
        transaction.abort()
        assert (run.result().written, run.result().lag) == (1, 0)
    with View(cluster.bootstrap, names, key=str, value=str) as view:
        assert dict(view) == {"a": "ann"}


def test_a_query_waits_or_raises_while_its_table_is_restored(cluster, topic, monkeypatch):
    app, seen = App(topic), []
    words = app.stream(topic, key=str, value=str)
    table = words.count()
    words.filter(lambda word: word == "ask").map(
        lambda _: seen.append("asked") or seen.append(table.get("d"))
    )
    send(cluster, topic, "x", keys=[b"d"], partition=1)
    app.run(cluster.bootstrap, until="end")
    with open_transaction(cluster, f"{topic}.{topic}.count.state", 1) as transaction, running(cluster, app):
        with monkeypatch.context() as patch, pytest.raises(NotReadyError):
            patch.setattr(live_state, "QUERY_TIMEOUT_S", 0)
            table.get("d")
        with pytest.raises(NotReadyError):
            app.wait_until_ready("0s")
        send(cluster, topic, "ask", keys=[b"a"], partition=0)
        until(lambda: seen)
        transaction.abort()
        assert (table.get("d"), table.get("unknown")) == (1, None)
        app.wait_until_ready()
    assert seen == ["asked", 1]


def test_a_ready_application_has_loaded_its_tables_and_answers_for_windows(cluster, topic):
    rows, app = cluster.topic(partitions=1), App(topic)
    table = app.table(rows, key=str, value=str)
    counts = app.stream(topic, key=str).window(tumbling("10ms"), grace="0s").count().retain("1h")
    send(cluster, topic, "x x x", keys=[b"k"] * 3, timestamps_ms=[1, 2, 15])
    app.run(cluster.bootstrap, until="end", finish=True)
    send(cluster, rows, "ann", keys=[b"a"])
    with ThreadPoolExecutor(1) as thread:
        run = thread.submit(app.run, cluster.bootstrap)
        try:
            app.wait_until_ready()
            assert (table.get("a"), counts.get("k", end=10)) == ("ann", [Window(0, 10, 2)])
        finally:
            app.stop()
            run.result()


def test_a_query_does_not_return_a_superseded_row_while_its_table_is_loaded(cluster, topic, monkeypatch):
    monkeypatch.setattr(live_state, "QUERY_TIMEOUT_S", 0)
    monkeypatch.setattr(worker, "_TURN_S", 0.001)
    monkeypatch.setattr(worker, "_MAX_POSTPONEMENT_S", 0)
    app, reached, proceed = App(topic, commit_interval="1ms"), threading.Event(), threading.Event()
    table = app.table(topic, key=str, value=str)

    def hold(row):
        if app.metrics().commits:
            reached.set()
            proceed.wait()
        threading.Event().wait(0.002)  # Uses up the turn, so that a commit follows this batch.

    table.changes().for_each(hold)
    for row in ("old", "old", "old", "old", "new"):
        send(cluster, topic, row, keys=[b"k"])
    with running(cluster, app):
        try:
            until(reached.is_set)
            with pytest.raises(NotReadyError):
                table.get("k")
        finally:
            proceed.set()
        app.wait_until_ready()
        assert table.get("k") == "new"


def test_two_live_processes_both_become_ready(cluster, topic, monkeypatch):
    def answer(table):
        try:
            return table.get("a")
        except NotOwnerError as error:
            assert "App(address=...)" in error.advice
            return "elsewhere"

    monkeypatch.setattr(readiness, "_SETTLE_S", 0)
    apps = [App(topic, session_timeout="3s") for _ in range(2)]
    tables = [app.stream(topic, key=str).count() for app in apps]
    for partition, key in enumerate([b"a", b"b"]):
        send(cluster, topic, "x", keys=[key], partition=partition)
    with running(cluster, apps[0]), running(cluster, apps[1]):
        for app in apps:
            app.wait_until_ready()
        until(lambda: {answer(table) for table in tables} == {1, "elsewhere"})


def test_a_view_has_the_newer_value_of_keys_that_added_partitions_have_moved(cluster, topic):
    keys = [b"%d" % number for number in range(30)]
    send(cluster, topic, "old " * 30, keys=keys)
    with Admin(cluster.bootstrap) as admin:
        admin.add_partitions(topic, 3)
    send(cluster, topic, "new " * 30, keys=keys)
    with View(cluster.bootstrap, topic, key=str, value=str) as view:
        assert list(view.values()) == ["new"] * 30


FORKING = """
import os, threading
from streamkeep.blocking import Producer
from streamkeep.streams import App, View
from streamkeep.testing import Cluster

with Cluster() as cluster, Producer(cluster.bootstrap) as producer:
    topic, app = cluster.topic(), App("a")
    producer.send(topic, b"ann", key=b"a").result()
    table = app.table(topic, key=str, value=str)
    thread = threading.Thread(target=app.run, args=(cluster.bootstrap,), daemon=True)
    thread.start()
    app.wait_until_ready()
    with View(cluster.bootstrap, topic, key=str, value=str) as view:
        if os.fork() == 0:
            for query in (view.get, table.get):
                try:
                    print(query("a"), flush=True)
                except RuntimeError as error:
                    print("fork" in str(error), flush=True)
            os._exit(0)
        os.wait()
        print(view["a"], table.get("a"))
    app.stop()
    thread.join()
"""


def test_queries_raise_in_the_child_of_a_fork():
    command = [sys.executable, "-c", FORKING]
    printed = subprocess.run(command, capture_output=True, text=True, check=True, timeout=120).stdout
    assert printed.split() == ["True", "True", "ann", "ann"]


def test_a_topic_that_an_acl_hides_is_not_taken_for_deleted(caplog):
    app = App("tally")
    app.stream("lines").count()

    async def as_user(work):
        async with Client(cluster.bootstrap, **login) as client:
            await work(client)

    async def reset(client):
        registry = Registry(client, "tally")
        await registry.reset(await registry.about(), ())

    async def list_connectors(client):
        async with open_control(client):
            pass

    with Cluster(secure=True) as cluster, Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        login = {
            "tls": type(cluster.tls)(ca_file=cluster.tls.ca_file),
            "credentials": Password("app", "a long password"),
        }
        cluster.create_topic("lines", partitions=1)
        admin.create_user("app", "a long password")
        admin.add_acls([Acl("User:app", "all", kind, "*") for kind in ("topic", "group", "transactional-id")])
        admin.add_acls([Acl("User:app", "all", "topic", "__connect", prefix=True)])  # A star leaves it out.
        app.run(cluster.bootstrap, until="end", **login)
        on_loop(as_user, list_connectors)
        assert "no access" not in caplog.text
        for hidden in ("__connect", "tally.lines.count.state", "lines"):
            admin.add_acls([Acl("User:app", "all", "topic", hidden, deny=True)])
            if hidden != "__connect":
                with pytest.raises(TopologyError, match=f"'{hidden}'.* ACL"):
                    app.run(cluster.bootstrap, until="end", **login)
        with pytest.raises(AuthorizationFailedError, match="ACL"):
            on_loop(as_user, reset)
        on_loop(as_user, list_connectors)
        until(lambda: "no access" in caplog.text)
