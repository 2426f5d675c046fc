"""Names, partition counts, and which changes of a program its stored state allows."""

from dataclasses import make_dataclass

import pytest

from streamkeep.streams import App, Process, TopologyError, count, hopping, mean, session, total, tumbling
from streamkeep.streams.options import internal_topic
from streamkeep.streams.topology.about import about, check_compatible
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.topology.planner import plan


def layout(build, **counts):
    app = App("a")
    build(app.stream("x", key=str, value=int), app)
    return Layout(plan(app._graph), {"x": 2, "y": 3} | counts)


def hours(stream, size="1h", **options):
    return stream.key_by(str).window(tumbling(size), **{"grace": "0s"} | options)


def state(*fields):
    return make_dataclass("State", [(field, int, 0) for field in fields])


def upgrade(old, new):
    before, after = (about(layout(lambda x, _, build=build: build(x))) for build in (old, new))
    check_compatible("a", before, after)
    return before.internal.keys() <= after.internal.keys()


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (lambda x: hours(x).count(), lambda x: (x.count(), hours(x.filter(bool).map(abs), "60m").count())),
        (lambda x: hours(x).count(), lambda x: ((windows := hours(x)).count(), windows.late.to("late"))),
        (lambda x: x.agg(a=count(), b=total()), lambda x: x.agg(b=total(), a=count())),
        (lambda x: x.fold(state("a"), max), lambda x: x.fold(state("a", "b"), max)),
        (lambda x: x.count(), lambda x: x.in_order().count(name="x.count")),
        (lambda x: x.count(), lambda x: x.join(x.count(), max)),
        (lambda x: x.agg(b=count()), lambda x: x.agg(a=total(), b=count())),
    ],
)
def test_state_survives_a_refactoring(old, new):
    assert upgrade(old, new)


@pytest.mark.parametrize(
    ("old", "new", "story"),
    [
        (lambda x: x.count(), lambda x: x.count(name="n"), "--step x.count` drops a.x.count.state"),
        (lambda x: hours(x).count(), lambda x: hours(x, "2h").count(), "'x.1h.count' was removed"),
        (lambda x: hours(x).count(name="n"), lambda x: hours(x, "2h").count(name="n"), "1h.count.*2h.count"),
        (lambda x: hours(x).count(), lambda x: hours(x, grace="1m").count(), "grace 0s.*grace 1m"),
        (lambda x: x.agg(a=total()), lambda x: x.agg(a=mean()), "a=total.*a=mean"),
        (lambda x: x.fold(state("a"), max), lambda x: x.fold(state("b"), max), "field a.*field b"),
        (lambda x: x.count(), lambda x: x.key_by(str).count(), "keys of its source"),
        (lambda x: x.agg(a=count(), b=total()), lambda x: x.agg(a=count(), c=total()), "b=total.*c=total"),
        (lambda x: x.key_by(str).count(), lambda x: x.key_by(int, key=int).count(), "as str.*as json"),
    ],
)
def test_a_change_that_would_lose_or_misread_state_is_refused(old, new, story):
    with pytest.raises(TopologyError, match=story):
        upgrade(old, new)


@pytest.mark.parametrize(
    ("build", "story"),
    [
        (
            lambda x, app: x.join(app.table("y", key=str, value=int), max),
            "'x' has 2, 'y' has 3.*add-partitions x 3",
        ),
        (lambda x, app: x.merge(app.stream("y", key=str)).count(), "the same number of partitions"),
        (lambda x, app: x.join(app.table("y", key=int, value=int), max), "the same key="),
        (lambda x, app: x.join(x.count(), max, on=str), "everywhere=True"),
        (lambda x, app: x.join(x, max), "within="),
        (lambda x, app: (x.count(), x.filter(bool).count()), "two steps are named 'x.count'.*name="),
        (lambda x, app: app.stream("x"), "read twice"),
        (lambda x, app: app.stream("z"), "topic create z"),
        (lambda x, app: x.merge(App("b").stream("y", key=str)), "another App"),
        (lambda x, app: x.window(session("1s"), grace="0s").fold(int, max), "merge="),
        (lambda x, app: x.agg(name=count(), sum=total()), "name= is the step's name"),
        (lambda x, app: x.process(Process), "@dataclass"),
        (lambda x, app: tumbling(60), "such as '30s'"),
        (lambda x, app: tumbling("0s"), "at least 1ms"),
        (lambda x, app: hopping("1s", "2s"), "times `every`"),
        (lambda x, app: App("b", guarantee="once"), "exactly_once, at_least_once"),
    ],
)
def test_a_mistake_is_told_before_anything_runs(build, story):
    with pytest.raises((TopologyError, TypeError, ValueError), match=story):
        layout(build)


def test_state_is_refused_when_its_input_has_got_more_partitions():
    with pytest.raises(TopologyError, match="keys have moved"):
        layout(lambda x, _: x.count(), **{"a.x.count.state": 1})


def test_topics_of_different_sizes_can_be_merged():
    app = App("a")
    app.stream("x", value=str).merge(app.stream("y", value=str)).key_by(str).window(
        tumbling("1s"), grace="0s"
    ).count().to("out")
    with app.test(partitions={"y": 3}) as test:
        test.send("x", "k")
        test.send("y", "k", partition=2)
        test.advance("1s")
        assert test.read("out") == [("k", {"start_ms": 0, "end_ms": 1_000, "value": 2})]


def test_long_names_are_cut_and_stay_different():
    names = {internal_topic("a", "x" * 300 + end, "state") for end in "12"}
    assert list(map(len, names)) == [249, 249]


def test_the_picture_has_every_topic_and_step():
    app = App("a")
    app.stream("x").count().to("y")
    assert app.describe("mermaid").split("\n    ") == [
        "flowchart LR",
        't0[/"x"/]',
        't1[/"y"/]',
        's1[("x.count")]',
        "t0 --> s1",
        "s1 --> t1",
    ]


def test_a_refusal_does_not_say_that_the_groups_of_a_table_start_empty():
    def described(aggregate):
        def build(_, app):
            app.table("y", key=str, value=int).group_by(str).agg(score=aggregate())

        return about(layout(build))

    with pytest.raises(TopologyError, match="score=mean") as refusal:
        check_compatible("a", described(total), described(mean))
    assert "their joins and their groups are then filled again" in refusal.value.advice
