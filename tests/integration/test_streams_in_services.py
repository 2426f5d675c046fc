"""What a service may conclude from an application's answers, and from the end of a bounded run."""

import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from threading import Event

import pytest

from streamkeep.blocking import Admin
from streamkeep.errors import StoppedError, UnknownTopicError
from streamkeep.streams import App, NotReadyError, TopologyError, tumbling
from streamkeep_common.partitioning import positive_murmur2
from tests.integration.test_streams import cluster, running, send, topic, until
from tests.support.own_signals import own_handler

__all__ = ["cluster", "topic"]

QUERIED = {
    "table": lambda app: app.table(app.name, key=int, value=bytes),
    "windows": lambda app: (
        app.stream(app.name, key=str)
        .window(tumbling("1h"), emit="updates", grace="0s")
        .fold(int, lambda n, _: n + 1)
        .retain("1d")
    ),
}


@pytest.mark.parametrize(("kind", "key"), [("table", 7), ("windows", "7")])
@pytest.mark.parametrize("is_stored", [False, True])
def test_no_process_calls_a_key_absent_that_another_partitioner_has_placed(
    cluster, topic, kind, key, is_stored
):
    apps = [App(topic, address=name) for name in ("one", "two")]
    tables = [QUERIED[kind](app) for app in apps]

    def misplace():
        send(cluster, topic, "row", keys=[b"7"], partition=1 - positive_murmur2(b"7") % 2)

    def answer(table):
        try:
            return "found" if table.get(key) else "absent"
        except (TopologyError, NotReadyError) as error:
            return type(error).__name__

    if is_stored:
        misplace()
        QUERIED[kind](earlier := App(topic))
        earlier.run(cluster.bootstrap, until="end")
    with running(cluster, apps[0]), running(cluster, apps[1]):
        until(lambda: [app.metrics().tasks for app in apps] == [1, 1])
        if not is_stored:
            misplace()
        until(lambda: sorted(map(answer, tables)) == ["TopologyError", "found"])
        with pytest.raises(TopologyError, match="another partitioner"):
            tables[0].owner(key)


@pytest.mark.parametrize("processes", [1, 2])
def test_a_foreign_key_join_is_ready_only_with_the_rows_of_its_tables(cluster, topic, processes):
    customers, keys = cluster.topic(partitions=1), [b"%d" % each for each in range(3_000)]
    send(cluster, customers, "Ann", keys=[b"ann"])
    send(cluster, topic, "ann " * len(keys), keys=keys)
    apps, joins = [App(topic, commit_interval="500ms") for _ in range(processes)], []
    for app in apps:
        names = app.table(customers, key=str, value=str)
        joins.append(app.table(topic, key=int, value=str).left_join(names, lambda _, name: [name], on=str))
    with ExitStack() as stack:
        for app in apps:
            stack.enter_context(running(cluster, app))
        for app, join in zip(apps, joins, strict=True):
            app.wait_until_ready("1m")
            assert all(row == ["Ann"] for _, row in join.items())
        if processes == 1:
            assert len(list(joins[0].items())) == len(keys)


@pytest.mark.parametrize("has_own_handler", [False, True])
def test_a_bounded_run_that_a_signal_cuts_short_raises_and_the_next_one_finishes(
    cluster, topic, has_own_handler
):
    app, seen = App(topic), []

    def note(word):
        seen.append(word)
        if word == "stop":
            signal.raise_signal(signal.SIGTERM)

    app.stream(topic, value=str).for_each(note)
    app.run(cluster.bootstrap, until="end")  # An earlier run's end must not count for this one.
    send(cluster, topic, "stop go", partition=0)
    with own_handler(app.stop if has_own_handler else None):
        own = signal.getsignal(signal.SIGTERM)
        with pytest.raises(StoppedError):
            app.run(cluster.bootstrap, until="end")
        assert signal.getsignal(signal.SIGTERM) is own
    app.run(cluster.bootstrap, until="end")
    assert seen == ["stop", "go"]


@pytest.mark.parametrize("is_early", [False, True])
def test_a_bounded_run_raises_after_a_signal_that_it_cannot_see(cluster, topic, is_early):
    app, started, signalled = App(topic), Event(), Event()
    app.stream(topic).for_each(lambda _: (started.set(), signalled.wait()))
    send(cluster, topic, "row")
    with own_handler(app.stop), ThreadPoolExecutor(1) as thread:
        if is_early:
            signal.raise_signal(signal.SIGTERM)
        run = thread.submit(app.run, cluster.bootstrap, until="end")
        if not is_early:
            until(started.is_set)
            signal.raise_signal(signal.SIGTERM)
        signalled.set()
        with pytest.raises(StoppedError):
            run.result()


@pytest.mark.parametrize("suffix", ["", ".{0}.count.keyed", "-out"])
def test_an_application_stops_if_a_topic_that_it_needs_is_deleted(cluster, topic, suffix):
    app, deleted = App(topic), topic + suffix.format(topic)
    words = app.stream(topic, value=str)
    words.key_by(str, key=str).count()
    words.to(f"{topic}-out")
    words.to(lambda _word: f"{topic}-chosen")
    send(cluster, topic, "before")
    with ThreadPoolExecutor(1) as thread, ExitStack() as stack, Admin(cluster.bootstrap) as admin:
        stack.callback(app.stop)
        run = thread.submit(app.run, cluster.bootstrap)
        until(lambda: app.metrics().commits)
        admin.delete_topic(deleted)
        if suffix == "-out":
            send(cluster, topic, "after")
        until(run.done)
    with pytest.raises((TopologyError, UnknownTopicError), match=deleted):  # A request may fail first.
        run.result()


@pytest.mark.parametrize("guarantee", ["exactly_once", "at_least_once"])
def test_a_chosen_topic_that_was_deleted_is_created_again(cluster, topic, guarantee):
    app, chosen = App(topic, guarantee=guarantee), f"{topic}-chosen"
    app.stream(topic, value=str).to(lambda _word: chosen)

    def values():
        with suppress(UnknownTopicError):
            return [each.value for each in cluster.records(chosen)]

    with running(cluster, app), Admin(cluster.bootstrap) as admin:
        send(cluster, topic, "before")
        until(lambda: values() == [b"before"])
        admin.delete_topic(chosen)
        send(cluster, topic, "after")
        until(lambda: b"after" in (values() or ()))


def test_a_new_dead_letter_topic_keeps_its_letters_whatever_the_cluster_defaults_are(cluster, topic):
    app = App(topic, errors=f"{topic}-dead")
    app.stream(topic).for_each(bool)
    app.run(cluster.bootstrap, until="end")
    with Admin(cluster.bootstrap) as admin:
        assert admin.describe_topic_settings(f"{topic}-dead")["retention_ms"].value == "-1"
