"""When windows close, timers fire and joins answer. Random topologies check what the results are."""

from dataclasses import dataclass

import pytest

from streamkeep.streams import App, Process, hopping, session, sliding, tumbling
from streamkeep.streams.engine import joins
from streamkeep.streams.engine.watermarks import Frontier, Watermark

WINDOWS = [tumbling("10ms"), hopping("10ms", "5ms"), sliding("10ms"), session("10ms")]


def counting(window, **options):
    app = App("a")
    windows = app.stream("in", value=str).key_by(str).window(window, **{"grace": "0s"} | options)
    windows.count().to("out")
    windows.late.to("late")
    return app


def results(test):
    return [tuple(window.values()) for _, window in test.read("out")]


def stay_silent(test, seconds, partitions):
    for _ in range(2 * seconds):
        for spec, task in test._run.tasks.items():
            for source in task.sources if spec.partition in partitions else ():
                source.advance_idle_time(500)
        test._run.settle()


def stored(test):
    return sum(map(len, test._run._backends.values()))


def test_a_window_answers_once_when_its_grace_is_over():
    with counting(tumbling("10ms"), grace="5ms").test() as test:
        for at in (1, 14, 2):
            test.send("in", "k", at=at)
        assert results(test) == []
        test.advance("1ms")
        test.send("in", "k", at=3)
        assert (results(test), test.read("late"), test.metrics.late) == ([(0, 10, 2)], [("k", "k")], 1)


@pytest.mark.parametrize(
    ("window", "expected"),
    [
        (tumbling("10ms"), [(0, 10, 1), (0, 10, 2)]),
        (sliding("10ms"), [(-4, 6, 1), (-6, 4, 1), (-4, 6, 2)]),
        (session("10ms"), [(5, 15, 1), (3, 15, 2)]),
    ],
)
def test_running_results_come_at_once_and_are_not_repeated(window, expected):
    with counting(window, grace="5ms", emit="updates").test() as test:
        test.send("in", "k", at=5)
        test.send("in", "k", at=3)
        assert results(test) == expected
        test.end()
        assert results(test) == expected


@pytest.mark.parametrize("window", WINDOWS)
def test_the_run_after_an_end_opens_new_windows_but_no_closed_one(window):
    with counting(window).test() as test:
        test.send("in", "k", at=100)
        test.end()
        closed = len(results(test))
        test.restart()
        test.send("in", "k", at=100)
        test.send("in", "k", at=120)
        test.advance("1h")
        assert (len(results(test)), test.metrics.late, stored(test)) == (2 * closed, 1, 0)


def test_an_idle_partition_stops_holding_time_back_and_is_late_when_it_wakes():
    with counting(tumbling("1h")).test(partitions=2) as test:
        test.send("in", "k", at=0)
        test.send("in", "k", at=3_600_000)
        stay_silent(test, 4, {1})
        assert results(test) == []
        stay_silent(test, 3, {1})
        test.send("in", "k", at=1, partition=1)
        assert (results(test), test.metrics.late) == ([(0, 3_600_000, 1)], 1)


def test_when_all_is_silent_the_clock_closes_the_last_window():
    with counting(tumbling("10s")).test(partitions=2) as test:
        test.send("in", "k", at=0)
        stay_silent(test, 14, {0, 1})
        assert results(test) == []
        stay_silent(test, 3, {0, 1})
        assert results(test) == [(0, 10_000, 1)]


def test_after_a_silence_the_first_partition_to_wake_makes_no_other_late():
    with counting(tumbling("1h")).test(partitions=2) as test:
        stay_silent(test, 10, {0, 1})
        test.send("in", "k", at="2013-12-31", partition=0)
        test.send("in", "k", at="2013-01-01", partition=1)
        assert test.metrics.late == 0


@pytest.mark.parametrize("window", WINDOWS)
def test_an_idle_task_with_open_windows_still_holds_the_next_step_back(window):
    app = App("a")
    first = app.stream("in", key=str).window(window, grace="1h").count()
    first.key_by(lambda _: "all").window(tumbling("1h"), grace="0s").count()
    with app.test(partitions=2) as test:
        test.send("in", "x", key="a", at="2013-01-01", partition=0)
        test.send("in", "x", key="b", at="2013-12-31", partition=1)
        stay_silent(test, 10, {0})
        test.end()
        assert test.metrics.late == 0


def test_an_idle_mark_that_was_under_way_confirms_nothing():
    frontier = Frontier(range(2))
    frontier.update(1, Watermark(5, idle=True))
    frontier.update(0, Watermark(100))
    assert [frontier.update(1, Watermark(5, idle=True)).time for _ in range(3)] == [5, 5, 100]


def test_a_clock_in_the_future_makes_nobody_late():
    with counting(tumbling("1m")).test(now="2013-01-01T10:00") as test:
        for at in ("2013-01-01T10:00", "2013-01-01T10:50", "2013-01-01T10:00"):
            test.send("in", "k", at=at)
        test.end()
        assert ([each[2] for each in results(test)], test.metrics.late, test.metrics.future) == ([2, 1], 0, 1)


@dataclass
class Reminder(Process):
    def on_record(self, value):
        self.wake("10ms" if value == "start" else None)

    def on_timer(self):
        yield self.now_ms
        self.wake("10ms")


def test_timers_repeat_survive_a_restart_and_fire_before_later_records():
    app = App("a")
    app.stream("in", key=str, value=str).process(Reminder).to("out")
    with app.test() as test:
        test.send("in", "start", key="k")
        test.restart()
        test.advance("15ms")
        test.send("in", "stop", key="k", at=35)
        assert stored(test) == 0
        test.send("in", "start", key="k")
        test.end()
        assert [at for _, at in test.read("out")] == [10, 20, 30, 45]


def test_a_left_join_waits_for_window_and_grace():
    app = App("a")
    left, right = (app.stream(topic, key=str, value=int) for topic in "lr")
    left.left_join(right, lambda *pair: pair, within="10ms", grace="5ms").to("out")
    with app.test() as test:
        test.send("l", 1, key="k")
        test.advance("15ms")
        assert test.read("out") == []
        test.advance("1ms")
        assert (test.read("out"), stored(test)) == ([("k", [1, None])], 0)


def test_a_table_is_seen_as_of_the_record_and_forgets_what_the_stream_has_passed(monkeypatch):
    monkeypatch.setattr(joins, "MAX_HISTORY_BYTES", 0)
    app = App("a")
    app.stream("in", value=str).key_by(str).join(
        app.table("rates", key=str, value=int), lambda _, rate: rate
    ).to("out")
    with app.test(partitions={"in": 2, "rates": 3}) as test:
        for rate, at in ((1, 10), (2, 20), (None, 30)):
            test.send("rates", rate, key="k", at=at)
        for at in (9, 19, 20, 30):
            test.send("in", "k", at=at)
        test.advance("1ms")
        assert (test.read("out"), stored(test)) == ([("k", 1), ("k", 2)], 0)


def test_a_global_table_has_no_time_and_is_looked_up_by_any_field():
    app = App("a")
    names = app.table("names", key=str, value=str, everywhere=True).map(str.upper)
    app.stream("in", value=str).left_join(
        names, lambda *pair: pair, on=lambda code: code or None, latest=True
    ).to("out")
    with app.test() as test:
        test.send("names", "ann", key="a", at=100)
        for code in ("a", "b", ""):
            test.send("in", code, at=1)
        assert [pair for _, pair in test.read("out")] == [["a", "ANN"], ["b", None], ["", None]]
        assert names.get("a") == "ANN"


def test_a_join_of_tables_follows_both_sides():
    app = App("a")
    left, right = (app.table(topic, key=str, value=int) for topic in "lr")
    joined = left.left_join(right, lambda *pair: list(pair))
    joined.changes().to("out")
    with app.test() as test:
        for topic, value in (("r", 1), ("l", 2), ("r", None), ("l", None), ("l", 3)):
            test.send(topic, value, key="k")
        assert [row for _, row in test.read("out")] == [[2, 1], [2, None], None, [3, None]]
        assert joined.get("k") == [3, None]
