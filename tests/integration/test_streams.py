"""Applications against a cluster in this process: restarts, rebalances, idleness and refusals."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from streamkeep._topics import compacted
from streamkeep.admin.settings import overrides_in
from streamkeep.blocking import Admin, Producer
from streamkeep.errors import (
    InvalidTimestampError,
    OffsetOutOfRangeError,
    StreamkeepError,
    TransactionAbortedError,
)
from streamkeep.producer.transactions.sender import aborted_by
from streamkeep.streams import App, ProcessingError, StateError, TopologyError, View, tumbling
from streamkeep.streams.runtime.session import Session
from streamkeep.testing import Cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def topic(cluster):
    """Also the name of the test's application."""
    return cluster.topic(partitions=2, settings={"retention_ms": -1})


def send(cluster, topic, words, **options):
    with Producer(cluster.bootstrap) as producer:
        producer.send_many(topic, words.encode().split(), **options)


def counting(topic, key=str, name="", **options):
    app = App(topic, **options)
    app.stream(topic, value=str).key_by(key).count(name=name).to(f"{topic}-out")
    return app


def counts(cluster, topic):
    with View(cluster.bootstrap, f"{topic}-out", key=str, value=int) as view:
        return dict(view)


def until(condition):
    deadline_s = time.perf_counter() + 60
    while not condition():
        assert time.perf_counter() < deadline_s
        time.sleep(0.05)


@contextmanager
def running(cluster, app):
    with ThreadPoolExecutor(1) as thread:
        run = thread.submit(app.run, cluster.bootstrap)
        try:
            until(lambda: app.metrics().tasks or run.done())
            yield app
        finally:
            app.stop()
            run.result()


@pytest.mark.parametrize(("store", "restored"), [("memory", 2), ("sqlite", 0), ("rocksdb", 0)])
def test_a_second_run_goes_on_from_the_first(cluster, topic, tmp_path, store, restored):
    if store == "rocksdb":
        pytest.importorskip("rocksdict")
    app = counting(topic, store=store, state_dir=tmp_path)
    for words in ("a b a", "a c"):
        send(cluster, topic, words)
        metrics = app.run(cluster.bootstrap, until="end")
    assert (counts(cluster, topic), metrics.read, metrics.restored) == ({"a": 3, "b": 1, "c": 1}, 2, restored)
    assert cluster.records(f"{topic}.{topic}.count.keyed") == []


def test_tasks_move_with_their_state_and_nobody_starts_over(cluster, topic, caplog):
    def count_once_more(times):
        send(cluster, topic, "a b c d", partition=times % 2)
        until(lambda: dict(view) == dict.fromkeys("abcd", times))

    with (
        running(cluster, counting(topic)) as one,
        View(cluster.bootstrap, f"{topic}-out", key=str, value=int) as view,
    ):
        count_once_more(1)
        with running(cluster, counting(topic)) as other:
            until(lambda: (one.metrics().tasks, other.metrics().tasks) == (2, 2))
            count_once_more(2)
            assert one.metrics().restored == 0
        count_once_more(3)
    assert "last commit" not in caplog.text


def test_a_task_runs_while_another_is_restored(cluster, topic):
    app = App(topic)
    table = app.stream(topic, key=str).count()
    app.run(cluster.bootstrap, until="end")
    for partition, key in enumerate((b"a", b"b")):
        send(cluster, topic, "x", keys=[key], partition=partition)
    with Producer(cluster.bootstrap, transactional_id=topic) as predecessor:
        transaction = predecessor.begin_transaction()
        transaction.send(f"{topic}.{topic}.count.state", b"99", key=b"b", partition=1)
        predecessor.flush()
        with running(cluster, app):
            until(lambda: table.get("a") == 1)
            assert app.metrics().restoring == 1
            transaction.abort()
            until(lambda: table.get("b") == 1)


def test_the_last_window_closes_although_a_partition_has_no_records(cluster, topic):
    app = App(topic, idle_after="200ms")
    app.stream(topic, value=str).key_by(str).window(tumbling("100ms"), grace="0s").count().to(f"{topic}-out")
    with running(cluster, app):
        send(cluster, topic, "a a", timestamps_ms=[1, 2], partition=0)
        (record,) = cluster.wait_for_records(f"{topic}-out", 1)
    assert json.loads(record.value) == {"start_ms": 0, "end_ms": 100, "value": 2}


def test_a_run_ends_behind_its_own_topics_and_closes_windows_that_end_in_the_future(cluster, topic):
    names = cluster.topic()
    send(cluster, names, "ann", keys=[b"a"])
    send(cluster, topic, "a b a")
    app = App(topic)
    table = app.table(names, key=str, value=str, everywhere=True)
    app.stream(f"{topic}-named").window(tumbling("36500d"), grace="0s").count().map(
        lambda each: each.value
    ).to(f"{topic}-out")
    app.stream(topic, value=str).join(table, lambda _, name: name, on=str, latest=True).key_by(str).to(
        f"{topic}-named"
    )
    app.run(cluster.bootstrap, until="end", finish=True)
    assert counts(cluster, topic) == {"ann": 2}


@pytest.mark.parametrize(("guarantee", "copies"), [("exactly_once", 1), ("at_least_once", 2)])
@pytest.mark.parametrize("build", [lambda stream: stream.count(), lambda stream: stream])
def test_a_failed_commit_repeats_at_most_results(cluster, monkeypatch, *, guarantee, copies, build):
    topic = cluster.topic(partitions=1)  # The first commit then has the result.
    commit_really = Session.commit

    async def fail_once(session, commit):
        if not any(at.offset for at in commit.offsets.values()):
            return await commit_really(session, commit)
        monkeypatch.undo()
        await session._plain.flush()
        raise TransactionAbortedError("staged")

    monkeypatch.setattr(Session, "commit", fail_once)
    send(cluster, topic, "1", keys=[b"k"])
    app = App(topic, guarantee=guarantee)
    build(app.stream(topic)).to(f"{topic}-out")
    app.run(cluster.bootstrap, until="end")
    assert [each.value for each in cluster.records(f"{topic}-out")] == [b"1"] * copies


def test_a_record_that_stops_the_application_is_there_for_the_next_run(cluster, topic):
    send(cluster, topic, "1 x 1", partition=0)
    with pytest.raises(ProcessingError, match="at offset 1"):
        counting(topic, lambda word: str(int(word))).run(cluster.bootstrap, until="end")
    counting(topic, lambda word: str(int(word)), errors=f"{topic}-dead").run(cluster.bootstrap, until="end")
    assert (counts(cluster, topic), [each.value for each in cluster.records(f"{topic}-dead")]) == (
        {"1": 2},
        [b"x"],
    )


def test_a_result_that_the_broker_refuses_stops_the_application(cluster, topic):
    app = App(topic)
    stream = app.stream(topic)
    stream.count()
    stream.to(cluster.topic(settings={"timestamp_before_max_ms": "1h"}))
    send(cluster, topic, "a", keys=[b"k"], timestamps_ms=1)
    with pytest.raises(StreamkeepError, match="timestamp"):
        app.run(cluster.bootstrap, until="end")


def test_a_refusal_stops_the_application_even_if_an_aborted_write_fails_first(cluster, topic, monkeypatch):
    async def aborted(*_):
        raise aborted_by(InvalidTimestampError("the timestamp is too old"))

    monkeypatch.setattr("streamkeep.streams.runtime.session.Session._send", aborted)
    app = App(topic)
    app.stream(topic).count()
    send(cluster, topic, "a", keys=[b"k"])
    with pytest.raises(InvalidTimestampError):
        app.run(cluster.bootstrap, until="end")


def test_another_program_cannot_take_the_name(cluster, topic):
    twin, stranger = App(topic), App(topic)
    twin.stream(topic, value=str).key_by(str).count().to("elsewhere")
    stranger.stream(cluster.topic()).to("elsewhere")
    with running(cluster, counting(topic)), pytest.raises(TopologyError, match="is in use") as refusal:
        twin.run(cluster.bootstrap)
    assert "until its session times out" in refusal.value.advice
    with pytest.raises(TopologyError, match="belongs to an application that reads"):
        stranger.run(cluster.bootstrap)
    with pytest.raises(TopologyError, match="renamed"):
        counting(topic, name="new").run(cluster.bootstrap)


@pytest.mark.parametrize(
    ("guarantee", "build", "expected"),
    [
        ("exactly_once", lambda words: words, [b"a", b"a"]),
        ("at_least_once", lambda words: words, [b"a", b"a"]),
        ("exactly_once", lambda words: words.key_by(str).count(), [b"1", b"2"]),
    ],
)
def test_an_application_keeps_its_place_when_its_offsets_expire(cluster, topic, guarantee, build, expected):
    app = App(topic, guarantee=guarantee)
    build(app.stream(topic, value=str)).to(f"{topic}-out")
    with Admin(cluster.bootstrap) as admin:
        send(cluster, topic, "a", partition=0)
        app.run(cluster.bootstrap, until="end")
        admin.delete_groups([topic]).values_or_raise()
        send(cluster, topic, "a", partition=1)
        app.run(cluster.bootstrap, until="end")
        offsets = admin.list_group_offsets([topic]).values_or_raise()[topic]
    assert [each.value for each in cluster.records(f"{topic}-out")] == expected
    assert [offsets[topic, partition].offset for partition in (0, 1)] == [1, 1]


def test_an_input_that_is_created_again_is_read_from_its_beginning(cluster, topic):
    app = App(topic)
    app.stream(topic).to(f"{topic}-out")
    send(cluster, topic, "old", partition=0)
    app.run(cluster.bootstrap, until="end")
    with Admin(cluster.bootstrap) as admin:
        admin.delete_topic(topic)
        admin.create_topic(topic, partitions=2)
    send(cluster, topic, "new", partition=0)
    assert app.run(cluster.bootstrap, until="end").written == 1


def test_input_that_expires_together_with_the_offsets_is_not_skipped_unnoticed(cluster, topic):
    app = App(topic)
    app.stream(topic).to(f"{topic}-out")
    app.run(cluster.bootstrap, until="end")
    send(cluster, topic, "lost kept", partition=0)
    with Admin(cluster.bootstrap) as admin:
        admin.delete_groups([topic]).values_or_raise()
        admin.delete_records({(topic, 0): 1}).values_or_raise()
    with pytest.raises(OffsetOutOfRangeError):
        app.run(cluster.bootstrap, until="end")


@pytest.mark.parametrize("offsets_expired", [False, True])
def test_skipping_deleted_input_as_the_runbook_says_keeps_the_totals(cluster, topic, offsets_expired):
    for partition in (0, 1):
        send(cluster, topic, "a", partition=partition)
    counting(topic).run(cluster.bootstrap, until="end")
    send(cluster, topic, "lost a", partition=0)
    with Admin(cluster.bootstrap) as admin:
        admin.delete_records({(topic, 0): 2}).values_or_raise()
        if offsets_expired:
            admin.delete_groups([topic]).values_or_raise()
        with pytest.raises(OffsetOutOfRangeError, match=f"{topic}-0"):
            counting(topic).run(cluster.bootstrap, until="end")
        admin.alter_group_offsets(topic, {(topic, 0): 2}).values_or_raise()
    counting(topic).run(cluster.bootstrap, until="end")
    assert counts(cluster, topic) == {"a": 3}


def lose_offsets(admin, topic):
    admin.delete_groups([topic])
    admin.delete_topic(f"{topic}.offsets")


@pytest.mark.parametrize(
    ("damage", "error"),
    [
        (lose_offsets, StateError),
        (lambda admin, topic: admin.delete_topic(f"{topic}.{topic}.count.state"), TopologyError),
        (lambda admin, topic: admin.delete_records({(topic, 0): -1}), OffsetOutOfRangeError),
    ],
)
def test_lost_offsets_state_or_input_stop_the_application(cluster, topic, damage, error):
    send(cluster, topic, "a", partition=0)
    counting(topic).run(cluster.bootstrap, until="end")
    send(cluster, topic, "a", partition=0)
    with Admin(cluster.bootstrap) as admin:
        damage(admin, topic)
    with pytest.raises(error):
        counting(topic).run(cluster.bootstrap, until="end")
    assert counts(cluster, topic) == {"a": 1}


def test_results_of_old_events_are_not_lost_to_retention_unnoticed(cluster, caplog):
    source, short_lived = cluster.topic(), cluster.topic(settings={"retention_ms": "7d"})
    app = App(source)
    events = app.stream(source, value=int, time=lambda time_ms: time_ms)
    events.to(f"{source}-out")
    events.to(short_lived)
    events.to(cluster.topic())  # It keeps them from their arrival.
    send(cluster, source, "1357000000000")
    app.run(cluster.bootstrap, until="end")
    with Admin(cluster.bootstrap) as admin:
        assert admin.describe_topic_settings(f"{source}-out")["retention_ms"].value == "-1"
    (warning,) = [each for each in caplog.messages if "retention_ms" in each]
    assert f"'{short_lived}'" in warning


@pytest.mark.parametrize(
    ("inputs", "expected"),
    [([None], None), (["7d"], 7), ([None, "1d"], None), ([None, "10d"], 37), ([None, "90d"], 90)],
)
def test_an_output_leaves_its_retention_unset_where_its_longest_input_does(cluster, inputs, expected):
    sources = [cluster.topic(settings={"retention_ms": each} if each else {}) for each in inputs]
    app = App(sources[0])
    for source in sources:
        app.stream(source, value=int).to(f"{sources[0]}-out")
    app.run(cluster.bootstrap, until="end")
    with Admin(cluster.bootstrap) as admin:
        stated = overrides_in(admin.describe_topic(f"{sources[0]}-out")).get("retention_ms")
    assert stated == (expected and str(expected * 86_400_000))


def test_a_view_sees_partitions_that_are_added(cluster, topic, monkeypatch):
    monkeypatch.setattr(compacted, "PARTITION_CHECK_S", 0.05)
    with View(cluster.bootstrap, topic, key=str, value=str) as view, Admin(cluster.bootstrap) as admin:
        admin.add_partitions(topic, 3)
        send(cluster, topic, "old", keys=[b"a"], partition=0)
        send(cluster, topic, "new", keys=[b"b"], partition=2)
        until(lambda: dict(view) == {"a": "old", "b": "new"})
