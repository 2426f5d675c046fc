"""Results are right whichever producers have placed the keys, or the application stops before a wrong one."""

from dataclasses import dataclass
from zlib import crc32

import pytest

from streamkeep.streams import App, Process, TopologyError, count, hopping, session, sliding, tumbling
from streamkeep.streams.engine.step import Role
from streamkeep.streams.topology.planner import plan

PARTITIONS = 6
KEYS = [f"page-{number}" for number in range(30)]
PARTITIONERS = {
    "murmur2": lambda key: None,
    "crc32": lambda key: crc32(key.encode()) % PARTITIONS,
    "own": lambda key: int(key.partition("-")[2]) % PARTITIONS,
}


def send(test, topic, partitioner, keys=KEYS):
    for key in keys:
        test.send(topic, 1, key=key, partition=PARTITIONERS[partitioner](key))


def values(windows):
    return windows.map(lambda window: window.value)


def with_late_output(clicks):
    windows = clicks.window(tumbling("1h"), grace="0s")
    results = windows.count()
    windows.late.to("late")
    return values(results)


COUNTS = {
    "count": lambda clicks: clicks.count(),
    "untyped": lambda clicks: clicks.map(lambda _: object()).count(),
    "agg": lambda clicks: clicks.agg(n=count()).map(lambda row: row["n"]),
    "fold": lambda clicks: clicks.fold(int, int.__add__, merge=int.__add__),
    "expiring": lambda clicks: clicks.filter(bool).count(expire_after="1d"),
    "tumbling": lambda clicks: values(clicks.window(tumbling("1h"), grace="0s").count()),
    "hopping": lambda clicks: values(clicks.window(hopping("2h", every="1h"), grace="0s").count()),
    "sliding": lambda clicks: values(clicks.window(sliding("1h"), grace="0s").count()),
    "session": lambda clicks: values(clicks.window(session("1h"), grace="0s").count()),
    "late": with_late_output,
}


@pytest.mark.parametrize("kind", COUNTS)
def test_an_aggregate_counts_the_records_of_all_partitioners(kind):
    app = App("a")
    COUNTS[kind](app.stream("in", key=str, value=int)).to("out")
    with app.test(partitions=PARTITIONS) as test:
        for partitioner in PARTITIONERS:
            send(test, "in", partitioner)
            test.restart()
        test.advance("3h")
        assert dict(test.read("out")) == dict.fromkeys(KEYS, 3)


def repartitions(app, partitions, *recorded):
    graph = plan(app._graph, partitions={"in": partitions}, recorded=recorded)
    return [each.name for each in graph.steps if each.role is Role.SEND]


def test_keys_are_repartitioned_once_and_only_from_several_partitions():
    app = App("a")
    hours = app.stream("in", key=str).window(tumbling("1h"), grace="0s").count(name="hours")
    hours.window(tumbling("1d"), grace="0s").count(name="days")
    assert (repartitions(app, 1), repartitions(app, 2)) == ([], ["hours"])


def test_stored_keys_stay_where_they_are():
    app = App("a")
    app.stream("in", key=str).count(name="first").changes().count(name="second")
    assert repartitions(app, 2, "a.first.state") == repartitions(app, 2, "a.second.state") == []
    assert repartitions(app, 2, "a.first.state", "a.first.keyed") == ["first"]


@dataclass
class Counting(Process):
    seen: int = 0

    def on_record(self, _value):
        self.seen += 1
        yield self.seen


ORDERED = {
    "fold": lambda clicks: clicks.fold(int, int.__add__),
    "process": lambda clicks: clicks.process(Counting),
}
IN_PLACE = {
    name: lambda app, it=it: it(app.stream("in", key=str, value=int)) for name, it in ORDERED.items()
} | {
    "table": lambda app: app.table("in", key=str, value=int),
    "untyped sessions": lambda app: (
        app.stream("in", key=str).map(lambda _: object()).window(session("1h"), grace="0s").count()
    ),
}


@pytest.mark.parametrize("kind", IN_PLACE)
@pytest.mark.parametrize("partitioner", PARTITIONERS)
def test_a_step_that_reads_in_place_accepts_any_one_partitioner_and_stops_at_a_second(kind, partitioner):
    app = App("a", errors="skip")
    IN_PLACE[kind](app)
    with app.test(partitions=PARTITIONS) as test:
        send(test, "in", partitioner, [f"page-{number}" for number in range(200)])
        test.advance("1m")
        test.restart()
        test._run.environment.partitioners.clear()  # As in a new process.
        test.restart()
        with pytest.raises(TopologyError, match=r"is in partitions \d and \d.*partitioner"):
            send(test, "in", "murmur2" if partitioner == "own" else "own")


def test_two_partitioners_are_noticed_in_one_partition_although_no_key_repeats():
    app = App("a")
    app.table("in", key=str, value=int)
    with app.test(partitions=PARTITIONS) as test:
        send(test, "in", "murmur2", [f"page-{number}" for number in range(100)])
        with pytest.raises(TopologyError, match="CRC32"):
            send(test, "in", "crc32", [f"other-{number}" for number in range(10)])


@pytest.mark.parametrize("kind", ORDERED)
def test_the_advice_for_a_step_that_depends_on_order_works(kind):
    app = App("a")
    records = app.stream("in", key=str, value=int).records()
    clicks = records.key_by(lambda record: record.key).map(lambda record: record.value).in_order()
    ORDERED[kind](clicks).to("out")
    with app.test(partitions=PARTITIONS) as test:
        for partitioner in PARTITIONERS:
            send(test, "in", partitioner)
        test.end()
        assert dict(test.read("out")) == dict.fromkeys(KEYS, 3)


def pair(left, right):
    return [left, right]


JOINS = {
    "lookup": lambda app: app.stream("in", key=str, value=int).left_join(right_table(app), pair),
    "tables": lambda app: app.table("in", key=str, value=int).left_join(right_table(app), pair),
    "streams": lambda app: app.stream("in", key=str, value=int).left_join(
        app.stream("right", key=str, value=int), pair, within="1h", grace="0s"
    ),
}


def right_table(app):
    return app.table("right", key=str, value=int)


@pytest.mark.parametrize("kind", JOINS)
@pytest.mark.parametrize("partitioner", ["murmur2", "crc32"])
def test_topics_that_share_a_known_partitioner_are_joined(kind, partitioner):
    app = App("a")
    JOINS[kind](app).to("out")
    with app.test(partitions=PARTITIONS) as test:
        send(test, "right", partitioner)
        send(test, "in", partitioner)
        assert test.read("out") == [(key, [1, 1]) for key in KEYS]


@pytest.mark.parametrize("kind", JOINS)
@pytest.mark.parametrize(("left", "right"), [("crc32", "murmur2"), ("murmur2", "crc32"), ("own", "murmur2")])
def test_a_join_stops_before_it_misses_a_match(kind, left, right):
    app = App("a", errors="skip")
    JOINS[kind](app).to("out")
    with app.test(partitions=PARTITIONS) as test:
        send(test, "right", right)
        test._run.environment.partitioners.clear()  # As in a new process.
        test.restart()
        with pytest.raises(TopologyError, match=r"partitioner.*miss rows"):
            send(test, "in", left)
        assert all(row == [1, 1] for _, row in test.read("out"))


def test_the_advice_for_a_join_works():
    app = App("a")
    right_table(app).to("copy")
    records = app.stream("in", key=str, value=int).records()
    clicks = records.key_by(lambda record: record.key).map(lambda record: record.value)
    clicks.left_join(app.table("copy", key=str, value=int), pair).to("out")
    with app.test(partitions=PARTITIONS) as test:
        send(test, "right", "own")
        send(test, "in", "crc32")
        assert test.read("out") == [(key, [1, 1]) for key in KEYS]
