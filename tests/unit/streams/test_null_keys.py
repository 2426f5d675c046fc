"""The key None follows SQL's rules: it is a group, and it matches nothing in a join."""

from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from operator import itemgetter

import pytest

from streamkeep.streams import App, Process, ProcessingError, count, session, sliding, total, tumbling
from streamkeep.streams.engine.context import Write

KEY = itemgetter("k")
KEYS = [
    (str, "null", None),
    (bytes, b"null", None),
    (int, 0, None),
    (date, date.min, None),
    (tuple[str, int], ("null", 1), ("a", None)),
    (tuple[str | None, Decimal], ("a", Decimal(1)), (None, None)),
]


def keyed(app, kind, keys, topic="in"):
    return app.stream(topic, value=int).key_by(keys.__getitem__, key=kind)


@pytest.mark.parametrize("options", [{}, {"expire_after": "1d"}])
@pytest.mark.parametrize(("kind", "known", "null"), KEYS)
def test_the_records_of_none_are_one_group_that_can_be_queried(kind, known, null, options):
    app = App("a")
    counts = keyed(app, kind, [known, null]).count(**options)
    with app.test(partitions=3) as test:
        for partition, value in enumerate([0, 1, 1]):
            test.send("in", value, partition=partition)
            test.restart()
        test.advance("1s")
        assert (dict(counts.items()), counts.get(null)) == ({known: 1, null: 2}, 2)


@pytest.mark.parametrize("window", [tumbling("1h"), sliding("1h"), session("1h")])
def test_windows_have_a_row_for_none(window):
    app = App("a")
    counts = keyed(app, str, ["a", None]).window(window, grace="0s").count()
    counts.to_rows("rows", key="name")
    counts.to("out")
    retained = counts.retain("1d")
    with app.test(partitions=2) as test:
        for value in (0, 1, 1):
            test.send("in", value, at=0)
        test.end()
        assert {row["name"]: row["count"] for _, row in test.read("rows")} == {"a": 1, None: 2}
        assert {key for key, _ in test.read("out")} == {"a", "\0null"}
        assert [each.value for each in retained.get(None)] == [2]


@pytest.mark.parametrize("partitions", [1, 3])
def test_records_without_a_key_are_one_group_whatever_their_partitions(partitions):
    app = App("a")
    counts = app.stream("in", key=str, value=int).count()
    with app.test(partitions=partitions) as test:
        for number in range(6):
            test.send("in", 1, partition=number % partitions)
        assert dict(counts.items()) == {None: 6}


@dataclass
class Numbering(Process):
    seen: int = 0

    def on_record(self, *_):
        self.seen += 1
        yield self.seen


def test_a_step_that_cannot_gather_the_records_without_a_key_refuses_them():
    app = App("a")
    app.stream("in", key=str, value=int).process(Numbering)
    with app.test(partitions=2) as test, pytest.raises(ProcessingError, match="has no key"):
        test.send("in", 1)


def test_a_stream_whose_key_is_none_is_written_without_a_key():
    app = App("a")
    records = keyed(app, str, [None])
    records.to("plain")
    records.in_order().process(Numbering).to("numbered")
    with app.test() as test:
        test.send("in", 0)
        test.send("in", 0)
        test.end()
        assert (test.read("plain"), test.read("numbered")) == ([(None, 0)] * 2, [(None, 1), (None, 2)])


def pair(left, right):
    return [left, right]


def counted(app, kind, keys, topic):
    return app.table(topic, key=int, value=int).group_by(keys.__getitem__, key=kind).agg(n=count())


@pytest.mark.parametrize(("kind", "known", "null"), KEYS)
def test_none_matches_nothing_in_a_join_of_tables(kind, known, null):
    app, one = App("a"), {"n": 1}
    left, right = (counted(app, kind, [known, null], topic) for topic in ("left", "right"))
    inner, outer = left.join(right, pair), left.left_join(right, pair)
    inner.to("inner")
    referring = left.with_key().left_join(right, lambda _, row: [row], on=lambda it: it.key, name="on")
    with app.test(partitions=2) as test:
        for topic in ("left", "right"):
            for number in (0, 1):
                test.send(topic, number, key=number)
        assert (dict(inner.items()), len(test.read("inner"))) == ({known: [one, one]}, 1)
        assert dict(outer.items()) == {known: [one, one], null: [one, None]}
        assert dict(referring.items()) == {known: [one], null: [None]}


@pytest.mark.parametrize(("kind", "known", "null"), KEYS)
def test_none_matches_nothing_in_the_joins_of_a_stream(kind, known, null):
    app, seen = App("a"), []
    left, right = (keyed(app, kind, [known, null], topic) for topic in ("left", "right"))
    left.outer_join(right, pair, within="1m", grace="0s").to("streams")
    left.left_join(right.count(), pair).for_each(seen.append)
    with app.test(partitions=2) as test:
        for time, topic in enumerate(("right", "left")):
            for number in (0, 1):
                test.send(topic, number, at=time * 1_000, partition=0)
        test.end()
        assert sorted(str(value) for _, value in test.read("streams")) == ["[0, 0]", "[1, None]", "[None, 1]"]
    assert sorted(seen) == [[0, 1], [1, None]]


def test_a_record_without_a_key_has_no_row_in_any_partition():
    app = App("a")
    app.stream("in", key=str, value=int).left_join(app.table("rows", key=str, value=int), pair).to("out")
    with app.test(partitions=3) as test:
        for partition in range(3):
            test.send("in", partition, partition=partition)
        assert test.read("out") == [(None, [number, None]) for number in range(3)]


def test_a_key_with_none_in_it_finds_no_row_of_a_global_table():
    app = App("a")
    rows = app.table("rows", key=tuple[str | None, int], value=int, everywhere=True)
    app.stream("in", value=int).left_join(rows, pair, on=lambda _: (None, 1), latest=True).to("out")
    with app.test() as test:
        test._run.write(Write("rows", [b"[null,1]"], [b"5"], [0]))
        test.send("in", 1)
        assert test.read("out") == [(None, [1, None])]


def test_a_total_is_none_again_when_its_last_known_value_leaves():
    app = App("a")
    totals = app.table("in", key=str, value=dict).group_by(lambda _: None).agg(sum=total(KEY))
    with app.test() as test:
        test.send("in", {"k": None}, key="a")
        test.send("in", {"k": 0}, key="b")
        assert totals.get(None) == {"sum": 0}
        test.send("in", None, key="b")
        assert totals.get(None) == {"sum": None}


def test_a_published_date_can_be_a_key_of_text():
    app = App("a")
    days = app.table("in", key=str, value=dict).group_by(KEY).agg(n=count())
    with app.test() as test:
        test.send("in", {"k": "2024-03-25"}, key="a", headers={"streamkeep.types": "k=date"})
        assert dict(days.items()) == {"2024-03-25": {"n": 1}}
