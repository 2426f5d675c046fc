"""What the end of one run must leave intact for the next."""

import pytest

from streamkeep.streams import App, tumbling
from streamkeep.streams.engine.watermarks import Watermark
from tests.unit.streams.test_time import WINDOWS, Reminder, counting, results, stay_silent, stored

NOW = 1_000_000


@pytest.mark.parametrize("window", WINDOWS)
def test_a_clock_in_the_future_makes_nobody_late_in_the_next_run(window):
    with counting(window).test(now=NOW) as test:
        test.send("in", "k", at=NOW - 100)
        test.send("in", "k", at=9 * NOW)
        test.end()
        first = results(test)
        assert {start > NOW for start, _, _ in first} == {False, True}
        test.restart()
        test.send("in", "k", at=NOW)
        test.end()
        second = results(test)[len(first) :]
        assert (test.metrics.late, len(second)) == (0, len(first) // 2)
        assert all(start <= NOW < end for start, end, _ in second)
        test.advance("1s")
        assert stored(test) == 0


def test_an_end_without_new_records_does_not_fire_a_repeating_timer_again():
    app = App("a")
    app.stream("in", key=str, value=str).process(Reminder).to("out")
    with app.test() as test:
        test.send("in", "start", key="k")
        for _ in range(3):
            test.end()
            test.restart()
        assert test.read("out") == [("k", 10)]
        test.advance("20ms")
        test.end()
        test.send("in", "start", key="k", at=25)
        test.end()
        assert [at for _, at in test.read("out")] == [10, 20, 30, 35]


TABLES = {
    "read": lambda app: app.table("rates", key=str, value=int),
    "computed": lambda app: app.stream("rates", key=str, value=int).fold(int, lambda _, rate: rate),
}


def priced(table):
    """Adds up the rates that the records of each hour have found."""
    app = App("a")
    rates = app.stream("in", key=str).join(TABLES[table](app), lambda _, rate: rate)
    rates.window(tumbling("1h"), grace="0s").fold(list, lambda seen, rate: [*seen, rate]).to("out")
    return app


@pytest.mark.parametrize("table", TABLES)
def test_a_table_that_is_ahead_of_a_silent_stream_closes_none_of_its_windows(table):
    with priced(table).test() as test:
        for day in ("01", "20"):
            test.send("rates", 1, key="k", at=f"2013-01-{day}")
        for minute in ("10", "20"):
            test.send("in", "x", key="k", at=f"2013-01-02T00:{minute}")
            stay_silent(test, 10, {0})
        test.end()
        assert ([rates for _, _, rates in results(test)], test.metrics.late) == ([[1, 1]], 0)


@pytest.mark.parametrize("table", TABLES)
def test_a_backfill_in_several_runs_sees_the_table_as_of_each_record(table):
    with priced(table).test() as test:
        for month in (1, 2, 3):
            test.send("rates", month, key="k", at=f"2013-0{month}-01")
        for month in (1, 2):
            test.send("in", "x", key="k", at=f"2013-0{month}-15")
            for source in [each for task in test._run.tasks.values() for each in task.sources] * 10:
                source.emit_watermark(Watermark(source.time, idle=True))
            test.end()
            test.restart()
        assert [rates for _, _, rates in results(test)] == [[1], [2]]


def test_a_table_without_updates_holds_no_window_open():
    with priced("read").test() as test:
        test.send("rates", 1, key="k", at=0)
        for at in (1, 3_600_000):
            test.send("in", "x", key="k", at=at)
        assert results(test) == [(0, 3_600_000, [1])]


@pytest.mark.parametrize("table", TABLES)
def test_a_partition_with_table_updates_but_no_stream_holds_no_window_open(table):
    app = App("a")
    rates = app.stream("in", key=str).join(TABLES[table](app), lambda _, rate: rate)
    rates.key_by(lambda _: "all").window(tumbling("1s"), grace="0s").count().to("out")
    with app.test(partitions=2) as test:
        test.send("rates", 1, key="a", at=0, partition=0)
        test.send("in", "x", key="a", at=1, partition=0)
        for second in range(20):
            test.send("rates", 1, key="d", at=second * 1_000, partition=1)
            stay_silent(test, 1, {0, 1})
        assert results(test) == [(0, 1_000, 1)]
