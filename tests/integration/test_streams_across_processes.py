"""Queries across processes, chosen output topics and wall-clock timers, against a cluster."""

from contextlib import suppress
from dataclasses import dataclass

import pytest

from streamkeep.blocking import Admin
from streamkeep.streams import App, NotOwnerError, NotReadyError, Process
from streamkeep.streams.runtime import live_state
from tests.integration.test_streams import cluster, running, send, topic, until

__all__ = ["cluster", "topic"]

WORDS = "a b c d e f g h"


def counting(topic, address, **options):
    app = App(topic, address=address, **options)
    return app, app.stream(topic, value=str).key_by(str).count()


@pytest.mark.parametrize("store", ["memory", "sqlite"])
def test_every_key_is_found_at_its_owner_as_processes_come_and_go(cluster, topic, store, tmp_path):
    apps = {name: counting(topic, name, store=store, state_dir=tmp_path) for name in ("one", "two")}
    tables = {name: table for name, (_, table) in apps.items()}
    send(cluster, topic, WORDS)

    def scan(asked):
        with suppress(NotReadyError, RuntimeError):  # The process that is named may have just stopped.
            owners = enumerate(tables[asked].owners())
            return sorted(row for number, owner in owners for row in tables[owner].items(partition=number))

    with running(cluster, apps["one"][0]):
        assert tables["one"].owners() == ["one", "one"]
        with running(cluster, apps["two"][0]):
            until(lambda: all(sorted(table.owners()) == ["one", "two"] for table in tables.values()))
            until(lambda: scan("one") == scan("two") == [(word, 1) for word in WORDS.split()])
            for word, count in (("a", 1), ("e", 1), ("missing", None)):
                (owner,) = {table.owner(word) for table in tables.values()}
                assert tables[owner].get(word) == count
                with pytest.raises(NotOwnerError):
                    tables["one" if owner == "two" else "two"].get(word)
            assert sum(len(list(table.items())) for table in tables.values()) == len(WORDS.split())
            with pytest.raises(NotOwnerError):
                tables["one"].items(partition=tables["one"].owners().index("two"))
        until(lambda: scan("one") == [(word, 1) for word in WORDS.split()])


def test_a_process_without_an_address_is_reported(cluster, topic, monkeypatch):
    (silent, hidden), (app, table) = counting(topic, None), counting(topic, "here")
    with running(cluster, silent), running(cluster, app):
        monkeypatch.setattr(live_state, "QUERY_TIMEOUT_S", 0.3)
        with pytest.raises(NotReadyError, match="advertised no address"):
            table.owners()
        with pytest.raises(RuntimeError, match="address="):
            hidden.owner("a")


@pytest.mark.parametrize("guarantee", ["exactly_once", "at_least_once"])
def test_chosen_topics_are_created(cluster, topic, guarantee):
    app = App(topic, guarantee=guarantee)
    app.stream(topic, value=str).to(lambda word: f"{topic}-{word}")
    for _ in range(2):
        send(cluster, topic, "a b a")
        app.run(cluster.bootstrap, until="end")
    assert [len(cluster.records(f"{topic}-{word}")) for word in "ab"] == [4, 2]


def test_a_dead_letter_fits_the_limit_of_its_topic(cluster, topic):
    with Admin(cluster.bootstrap) as admin:
        admin.create_topic(f"{topic}-dead", partitions=1, settings={"max_batch_bytes": "16KiB"})
    app = App(topic, errors=f"{topic}-dead")
    app.stream(topic, value=dict).to(f"{topic}-out")
    send(cluster, topic, "?" * 20_000)
    assert app.run(cluster.bootstrap, until="end").failed == 1
    assert ("error.truncated", b"true") in cluster.records(f"{topic}-dead")[0].headers


@dataclass
class Echo(Process):
    def on_record(self, _value):
        self.wake("200ms", clock="wall")

    def on_timer(self):
        yield self.key


def test_a_wall_clock_timer_fires_while_event_time_stands_still(cluster, topic):
    app = App(topic, idle_after=None)
    app.stream(topic, value=str).key_by(str).process(Echo).to(f"{topic}-out")
    send(cluster, topic, "a b")
    with running(cluster, app):
        until(lambda: app.metrics().written == 2)
    app.run(cluster.bootstrap, until="end")
    assert sorted(each.value for each in cluster.records(f"{topic}-out")) == [b"a", b"b"]
