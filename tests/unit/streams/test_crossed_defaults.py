"""Typed values and odd times stay right where they meet other features."""

import logging
from datetime import timedelta

import pytest

from streamkeep.streams import App, ProcessingError, TopologyError, mean, session, total, tumbling
from streamkeep.streams.topology import planner

TYPES = [("streamkeep.types", b"took=interval")]


def hourly() -> App:
    app = App("shop")
    sales = app.stream("sales", value=dict, time=lambda sale: sale["at"])
    sales.key_by(lambda sale: "all").window(tumbling("1h")).count().to_rows("hours", key="shop")
    return app


def test_a_time_in_microseconds_fails_its_record():
    with hourly().test() as test, pytest.raises(ProcessingError, match="divide microseconds"):
        test.send("sales", {"at": 1_704_103_200_000_000})


@pytest.mark.parametrize("has_windows", [True, False])
def test_times_ahead_of_the_clock_are_reported_if_results_wait_for_them(caplog, has_windows):
    app = hourly() if has_windows else App("shop")
    if not has_windows:
        app.stream("sales", value=dict, time=lambda sale: sale["at"]).to("copy")
    with caplog.at_level(logging.WARNING), app.test(now="2024-01-01T10:00") as test:
        test.send("sales", {"at": "2024-01-01T12:00"})
    assert ("[time-held-back]" in caplog.text) == has_windows


@pytest.mark.parametrize("is_table", [True, False])
def test_the_mean_of_intervals_is_an_interval(is_table):
    app = App("shop")
    if is_table:
        groups = app.table("sales", key=str, value=dict).group_by(lambda sale: "all")
    else:
        groups = app.stream("sales", key=str, value=dict).key_by(lambda sale: "all")
    means = groups.agg(took=mean(lambda sale: sale["took"]))
    with app.test() as test:
        for number, took in enumerate(["P1M", None, "PT2H"]):
            test.send("sales", {"took": took}, key=str(number), headers=TYPES)
            test.restart()
        assert means.get("all") == {"took": timedelta(days=15, hours=1)}


def rows_of(window, **options):
    app = App("first")
    app.stream("sales", key=str).window(window, **options).count().to_rows("rows", key="shop")
    with app.test() as test:
        test.send("sales", b"", key="north", at="2024-01-01T10:00")
        test.end()
        test.send("sales", b"", key="north", at="2024-01-01T10:01")
        test.end()
        return test.records("rows", key=bytes, value=bytes)


def second_total(rows, read):
    app = App("second")
    totals = read(app).agg(sales=total(lambda row: row["count"]))
    with app.test() as test:
        for row in rows:
            test.send("rows", row.value, key=row.key, headers=row.headers)
        return totals.get("north")["sales"]


def as_stream(app):
    return app.stream("rows", value=dict).key_by(lambda row: row["shop"])


def as_table(app):
    return app.table("rows", key=dict, value=dict).group_by(lambda row: row["shop"])


@pytest.mark.parametrize("emit", ["final", "updates"])
def test_a_second_application_does_not_add_a_correction_to_the_row_that_it_replaces(emit):
    rows = rows_of(tumbling("1h"), emit=emit)
    with pytest.raises(TopologyError, match="group_by"):
        second_total(rows, as_stream)
    assert second_total(rows, as_table) == 2


def test_a_window_of_0_8_0_marks_its_rows_only_if_it_corrects_them(monkeypatch):
    marked = planner._marked
    monkeypatch.setattr(planner, "_marked", lambda steps, _: marked(steps, {it.topic for it in steps}))
    assert second_total(rows_of(tumbling("1h")), as_stream) == 1
    with pytest.raises(TopologyError, match="group_by"):
        second_total(rows_of(tumbling("1h"), allowed_lateness="1d"), as_stream)


def test_a_second_application_may_add_up_rows_that_are_never_replaced():
    assert second_total(rows_of(session("1s"), grace="0s"), as_stream) == 2
