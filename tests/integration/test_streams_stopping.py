"""A stopped application ends, and a query returns, even if a read never finishes."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from streamkeep.blocking import Producer
from streamkeep.errors import TimedOutError
from streamkeep.streams import App, NotReadyError
from streamkeep.streams.runtime import directory, run, session
from streamkeep.streams.runtime.ending import Ending
from streamkeep.streams.runtime.registry import Registry
from streamkeep.streams.runtime.worker import Worker
from tests.integration.test_streams import cluster, running, send, topic, until

__all__ = ["cluster", "topic"]

PATIENCE_S = 30


@pytest.fixture(autouse=True)
def short_grace(monkeypatch):
    monkeypatch.setattr(run, "GRACE_S", 0.2)


def counting(topic, **options):
    app = App(topic, **options)
    return app, app.stream(topic, key=str, value=str).count()


def stop_while_waiting(cluster, app, is_waiting, release, **options):
    """Run the application, stop it once it waits, and return its metrics."""
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(app.run, cluster.bootstrap, **options)
        try:
            until(is_waiting)
            app.stop()
            return running.result(PATIENCE_S)
        finally:
            app.stop()
            release()


class Outage:
    """Holds up a read, as the loss of the cluster does after the read has learned where the records end."""

    def __init__(self):
        self.began, self.ended = Event(), Event()

    async def read(self, *_arguments, **_options):
        self.began.set()
        while not self.ended.is_set():
            await asyncio.sleep(0.01)
        raise RuntimeError("the application has outlasted the test")

    def stop(self, cluster, app, **options):
        return stop_while_waiting(cluster, app, self.began.is_set, self.ended.set, **options)


def test_it_ends_while_it_waits_to_read_its_own_topology(cluster, topic):
    app, _ = counting(topic)
    app.run(cluster.bootstrap, until="end")
    with Producer(cluster.bootstrap, transactional_id=topic) as producer:
        transaction = producer.begin_transaction()
        transaction.send(f"{topic}.about", b"", key=b"open").result()
        assert stop_while_waiting(cluster, app, lambda: True, transaction.abort).read == 0


@pytest.mark.parametrize("read", ["about", "addresses", "last_finish"])
def test_it_ends_during_any_read_of_what_it_has_stored_and_the_next_run_counts_right(
    cluster, topic, monkeypatch, caplog, read
):
    send(cluster, topic, "x y", keys=[b"a", b"a"])
    outage, (app, _) = Outage(), counting(topic, address="here")
    with monkeypatch.context() as patch:
        patch.setattr(Registry, read, outage.read)
        if read == "last_finish":  # A process reads it only if another process has some of the tasks.
            patch.setattr(Ending, "_has_all_tasks", lambda _self, _worker: False)
        outage.stop(cluster, app, until="end")
    assert "stopped waiting" in caplog.text
    app, counts = counting(topic)
    seen = []
    counts.changes().map(seen.append)
    app.run(cluster.bootstrap, until="end")
    assert seen[-1:] == [2] or (read, seen) == ("last_finish", [])


def test_it_ends_while_a_function_queries_a_table_that_cannot_be_restored(cluster, topic, monkeypatch):
    questions, outage, asked, restore = cluster.topic(partitions=1), Outage(), Event(), session.restore

    async def held_up(client, backends, *arguments):
        await (outage.read() if backends else restore(client, backends, *arguments))

    monkeypatch.setattr(session, "restore", held_up)
    app, counts = counting(topic)
    app.stream(questions, value=str).map(lambda key: asked.set() or counts.get(key))
    send(cluster, questions, "a")
    assert stop_while_waiting(cluster, app, asked.is_set, outage.ended.set).commits <= 1


def test_it_says_so_if_its_last_commit_fails(cluster, topic, monkeypatch, caplog):
    def commit(_worker):
        app.stop()
        raise TimedOutError("no broker answered")

    send(cluster, topic, "x", keys=[b"a"])
    app, _ = counting(topic)
    with monkeypatch.context() as patch:
        patch.setattr(Worker, "commit", commit)
        app.run(cluster.bootstrap, until="end")
    assert "may not be committed" in caplog.text and "is resuming" not in caplog.text


def test_the_search_for_the_owner_of_a_key_gives_up(cluster, topic, monkeypatch):
    app, other = App(topic, address="here"), App(topic, address="there")
    table, _ = (each.table(topic, key=str, value=str) for each in (app, other))
    with running(cluster, app), running(cluster, other):
        until(lambda: app.metrics().tasks == other.metrics().tasks == 1)
        monkeypatch.setattr(directory, "_READ_S", 0.1)
        monkeypatch.setattr(Registry, "addresses", Outage().read)
        with pytest.raises(NotReadyError, match="could not be read"):
            table.owners()
