"""No record is missing from its window, or counted twice, unless a topic keeps it."""

import random
from collections import Counter
from dataclasses import dataclass

import pytest

from streamkeep.streams import App, Process, TopologyError, daily, hopping, session, sliding, total, tumbling
from streamkeep.streams.engine.windows import windowing
from streamkeep.streams.topology.late_results import lateness_refusals
from streamkeep.streams.topology.planner import plan

SECOND, HOUR, DAY = 1_000, 3_600_000, 86_400_000


@dataclass
class Forward(Process):
    def on_record(self, value):
        yield value


BEFORE = {
    "nothing": lambda stream: stream,
    "key_by": lambda stream: stream.key_by(str),
    "in_order": lambda stream: stream.key_by(str).in_order(),
    "process": lambda stream: stream.process(Forward),
}


def sales(before="nothing"):
    app = App("a")
    return app, BEFORE[before](app.stream("in", key=str, value=str))


def send(test, *times, key="k", topic="in"):
    for time in times:
        test.send(topic, key, key=key, at=time)


def stay_silent(test, seconds):
    for _ in range(2 * seconds):
        for source in (each for task in test._run.tasks.values() for each in task.sources):
            source.advance_idle_time(500)
        test._run.settle()


def rows(test):
    return [row["count"] for _, row in sorted(dict(test.read("out")).items())]


def counts(test):
    return [each["value"] for _, each in test.read("out")]


def too_late(test):
    return [int(dict(each.headers)["error.time"]) for each in test.records("a.too-late")]


@pytest.mark.parametrize("partitions", [1, 3])
@pytest.mark.parametrize("options", [{}, {"allowed_lateness": "1s"}, {"emit": "updates"}])
@pytest.mark.parametrize("before", BEFORE)
def test_the_clock_publishes_a_window_and_the_backlog_corrects_it(before, options, partitions):
    app, stream = sales(before)
    stream.window(tumbling("2s"), **options).count().to_rows("out", key="till")
    with app.test(partitions=partitions) as test:
        send(test, 0)
        stay_silent(test, 40)
        assert rows(test) == [1]
        test.restart()
        send(test, *range(SECOND, 20 * SECOND, SECOND))
        test.end()
        assert (rows(test), too_late(test)) == ([2] * 10, [])


@pytest.mark.parametrize("partitions", [1, 3])
@pytest.mark.parametrize("before", BEFORE)
def test_after_an_outage_only_the_window_that_was_published_for_good_misses_records(before, partitions):
    app, stream = sales(before)
    stream.window(tumbling("2s"), grace="1s").count().to("out")
    with app.test(partitions=partitions) as test:
        send(test, 0)
        stay_silent(test, 40)
        send(test, *range(SECOND, 20 * SECOND, SECOND))
        test.end()
        assert (counts(test), too_late(test)) == ([1] + [2] * 9, [SECOND])
        assert test.read("a.too-late") == [("k", "k")]


@pytest.mark.parametrize("before", BEFORE)
@pytest.mark.parametrize(("window", "expected"), [(sliding("3s"), [1, 2, 2]), (session("1s"), [1, 1, 1])])
def test_a_backlog_gets_its_sliding_windows_and_sessions(window, expected, before):
    app, stream = sales(before)
    stream.window(window, grace="0s").count().to("out")
    with app.test() as test:
        send(test, 0)
        stay_silent(test, 40)
        assert counts(test) == [1]
        send(test, 2 * SECOND, 4 * SECOND)
        test.end()
        assert (counts(test), too_late(test)) == (expected, [])


@pytest.mark.parametrize(
    ("kind", "expected", "late"),
    [("join", [["k", "k"]] * 2, []), ("left_join", [["k", None], ["k", "k"]], [500])],
)
@pytest.mark.parametrize("ends", [False, True])
def test_a_join_of_streams_matches_a_backlog_or_keeps_it(kind, expected, late, ends):
    app, left = sales()
    right = app.stream("other", key=str, value=str)
    getattr(left, kind)(right, lambda *pair: pair, within="1s", grace="0s").to("out")
    with app.test() as test:
        send(test, 0)
        test.end() if ends else stay_silent(test, 40)
        send(test, 500, 5 * SECOND, topic="other")
        send(test, 5 * SECOND)
        assert ([pair for _, pair in test.read("out")], too_late(test)) == (expected, late)


@pytest.mark.parametrize("before", BEFORE)
@pytest.mark.parametrize(("window", "size", "every"), [(hopping("3h", "1h"), 3, 1), (daily("UTC"), 24, 24)])
def test_disorder_outages_and_scheduled_runs_leave_the_rows_right(window, size, every, before):
    rng, expected = random.Random(before), Counter()
    app, stream = sales(before)
    stream.window(window).count().to_rows("out", key="till")
    with app.test(partitions=2) as test:
        for now in range(100, 200):
            key, hour = rng.choice("abc"), now - rng.randrange(20)
            send(test, hour * HOUR, key=key)
            expected.update((key, start) for start in range(hour - hour % every, hour - size, -every))
            if rng.random() < 0.3:
                rng.choice([test.restart, test.end, lambda: stay_silent(test, 9)])()
        test.advance("3d")
        assert (rows(test), too_late(test)) == ([expected[each] for each in sorted(expected)], [])
        assert not any(test._run._backends.values())


def test_a_window_in_the_future_is_published_by_each_end_with_all_its_records():
    app, stream = sales()
    stream.window(tumbling("1h")).count().to_rows("out", key="till")
    with app.test(now=0) as test:
        for count in (1, 2):
            send(test, DAY)
            test.end()
            test.restart()
            assert rows(test) == [count]


@pytest.mark.parametrize("before", BEFORE)
def test_a_record_that_is_over_a_day_late_is_kept_and_changes_no_row(before):
    app, stream = sales(before)
    stream.window(tumbling("1h")).count().to_rows("out", key="till")
    with app.test() as test:
        send(test, 0, DAY + HOUR - 1, 1, DAY + HOUR, 2)
        assert (rows(test)[0], too_late(test), test.metrics.late) == (2, [2], 1)


def test_rollups_and_retained_windows_are_corrected_by_default():
    app, stream = sales()
    minutes = stream.window(tumbling("1m")).count()
    hours = minutes.map(lambda it: it.value).window(tumbling("1h")).agg(sales=total()).retain("1d")
    with app.test() as test:
        send(test, 0, 2 * HOUR, 1, 70 * SECOND)
        assert [each.value for each in hours.get("k")] == [{"sales": 3}]


@pytest.mark.parametrize("before", ["nothing", "key_by"])
@pytest.mark.parametrize("restarts", [False, True])
def test_the_oldest_windows_give_way_to_the_budget_and_their_records_are_kept(before, restarts, monkeypatch):
    monkeypatch.setattr(windowing, "CORRECTION_BUDGET_BYTES", 1_000)
    app, stream = sales(before)
    stream.window(tumbling("1s")).count().to_rows("out", key="till")
    with app.test() as test:
        for time in range(0, 10 * SECOND, SECOND):
            send(test, time)
            if restarts:
                test.restart()
        send(test, *range(0, 9 * SECOND, SECOND))
        assert (rows(test), too_late(test)) == ([1] * 6 + [2] * 3, list(range(0, 6 * SECOND, SECOND)))
        assert sum(map(len, test._run._backends.values())) == 4


@pytest.mark.parametrize("options", [{}, {"allowed_lateness": "1h"}])
def test_the_budget_spares_a_stated_lateness_and_a_window_that_was_published_early(options, monkeypatch):
    monkeypatch.setattr(windowing, "CORRECTION_BUDGET_BYTES", 1)
    app, stream = sales()
    stream.window(tumbling("1s"), **options).count().to_rows("out", key="till")
    with app.test() as test:
        send(test, 0)
        test.end()
        send(test, 1, SECOND, 2)
        assert (rows(test), too_late(test)) == (([3], []) if options else ([2], [2]))


@pytest.mark.parametrize("window", [hopping("20ms", "10ms"), session("20ms")])
@pytest.mark.parametrize("before", ["nothing", "key_by"])
def test_a_record_that_misses_only_some_of_its_windows_is_kept_too(window, before):
    app, stream = sales(before)
    stream.window(window, grace="0s").count().to("out")
    with app.test() as test:
        send(test, 100, 120, 119)
        assert too_late(test) == [119]


def refusals(graph):
    return list(lateness_refusals(graph.steps, lacks_finish=True))


UNCORRECTED = {
    "to": lambda it: it.window(tumbling("1h")).count().to("out"),
    "updates": lambda it: it.window(tumbling("1h"), emit="updates").count().to("out"),
    "for_each": lambda it: it.window(tumbling("1h")).count().for_each(print),
    "both": lambda it: [(all_ := it.window(daily("UTC")).count()).retain("1d"), all_.to("out")],
    "session": lambda it: it.window(session("1h")).count().to_rows("out", key="till"),
    "sliding": lambda it: it.window(sliding("1h")).count().retain("1d"),
    "join": lambda it: it.left_join(it.map(str), max, within="1h").to("out"),
}


@pytest.mark.parametrize("program", UNCORRECTED)
def test_only_a_new_program_must_say_how_long_to_wait_and_whether_to_finish(program):
    app, stream = sales()
    UNCORRECTED[program](stream)
    with pytest.raises(TopologyError, match=r"test_late_records.py:\d+: .* how long to wait"), app.test():
        pass
    assert len(refusals(plan(app._graph))) == 2
    inherited = plan(app._graph, {each.topic for each in app._graph.steps})
    assert refusals(inherited) == []


def test_an_inherited_window_keeps_its_lateness():
    app, stream = sales()
    stream.window(tumbling("1h")).count().to_rows("out", key="till")
    for inherited, expected in [((), DAY), ({each.topic for each in app._graph.steps}, 0)]:
        graph = plan(app._graph, inherited)
        assert (graph.steps[-2].config.window.lateness_ms, refusals(graph)) == (expected, [])


def test_rows_that_the_application_counts_again_as_events_are_refused():
    app, stream = sales()
    stream.window(tumbling("1h")).count().to_rows("out", key="till")
    app.stream("out").count()
    with pytest.raises(TopologyError, match="more than once"), app.test():
        pass
