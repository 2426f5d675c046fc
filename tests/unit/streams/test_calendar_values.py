"""Intervals with months and infinite times give PostgreSQL's answers in aggregates and rankings."""

from base64 import b64encode
from datetime import date, timedelta
from operator import itemgetter

import pytest

from streamkeep.datatypes.intervals import Interval
from streamkeep.streams import App, ProcessingError, least, most, total
from streamkeep.streams.engine.grouping.positions import position_of, ranked_position
from streamkeep.streams.topology import planner
from streamkeep.tables import to_arrow
from tests.unit.streams.test_published_types import AGGREGATES, VALUE, send, table
from tests.unit.tables.test_decoding import batch


def last_result(step, kind, values, errors="stop", **columns):
    app, seen = App("a", errors=errors), []
    AGGREGATES[step](app, columns).for_each(seen.append)
    with app.test(partitions=2) as test:
        for key, value in enumerate(values):
            send(test, kind, value, str(key))
            test.restart()
        test.end()
    return list(seen[-1].values())


@pytest.mark.parametrize("step", AGGREGATES)
def test_aggregates_keep_the_months_of_intervals(step):
    values = ["P1M", "P9D", "P1Y2D", "-P2M", "P100D"]
    found = last_result(step, "interval", values, low=least(VALUE), high=most(VALUE), sum=total(VALUE))
    assert list(map(str, found)) == ["-P2M", "P12M2D", "P11M111D"]


def test_a_deleted_interval_takes_its_months_out_of_its_group():
    app = App("a")
    groups = table(app).group_by(itemgetter("g")).agg(high=most(VALUE, value=timedelta), sum=total(VALUE))
    with app.test() as test:
        for key, value in enumerate(["P30D", "P1M", "P1M5D", "P2M"]):
            send(test, "interval", value, str(key))
        test.send("in", None, key="3")
        expected = {"high": Interval(1, timedelta(5)), "sum": Interval(2, timedelta(35))}
        assert repr(groups.get("g")) == repr(expected)
        for key in "21":
            test.send("in", None, key=key)
        assert repr(groups.get("g")) == repr({"high": timedelta(30), "sum": timedelta(30)})


def test_sql_reads_totals_with_and_without_months_as_intervals():
    table(app := App("a")).group_by(itemgetter("g")).agg(sum=total(VALUE)).to_rows("out", key="g")
    with app.test() as test:
        send(test, "interval", "P2D", "a")
        send(test, "interval", "P1M", "b")
        rows = test.records("out", key=bytes, value=bytes)
    written = batch(*(it.value for it in rows), headers={at: it.headers for at, it in enumerate(rows)})
    assert list(map(tuple, to_arrow(written, types="full")["sum"].to_pylist())) == [(0, 2, 0), (1, 2, 0)]


@pytest.mark.parametrize("errors", ["stop", "skip"])
@pytest.mark.parametrize("step", AGGREGATES)
@pytest.mark.parametrize(
    ("values", "expected"),
    [
        (["infinity", "2024-01-02", "2024-01-01"], [date(2024, 1, 1), "infinity"]),
        (["2024-01-01", "-infinity", "2024-01-02"], ["-infinity", date(2024, 1, 2)]),
        (["infinity", "2024-01-01", "-infinity"], ["-infinity", "infinity"]),
    ],
)
def test_the_infinities_are_beyond_all_times(step, errors, values, expected):
    assert last_result(step, "date", values, errors, low=least(VALUE), high=most(VALUE)) == expected


@pytest.mark.parametrize("step", AGGREGATES)
def test_another_time_that_python_lacks_is_not_compared_as_text(step):
    with pytest.raises(ProcessingError):
        last_result(step, "date", ["2024-01-01", "12000-01-01"], high=most(VALUE))


@pytest.mark.parametrize("by", [VALUE, itemgetter("g", "v")])
@pytest.mark.parametrize("ascending", [True, False])
@pytest.mark.parametrize(
    ("kind", "values"),
    [
        ("date", ["-infinity", "2024-01-01", "2024-01-02", "infinity", None]),
        ("timestamp", ["-infinity", "2024-01-01T00:00:00Z", "infinity", None]),
        ("text", ["-infinity", "apple", "infinit", "infinity", "infinity pool", "zebra", None]),
    ],
)
def test_a_ranking_has_infinity_in_its_place_among_times_and_among_text(kind, values, ascending, by):
    app = App("a")
    groups = table(app).with_key().group_by(lambda _: "g")
    ranks = groups.top(9, by=lambda row: by(row.value), of=lambda row: row.key, ascending=ascending)
    keys = list("9876543"[: len(values)])
    with app.test() as test:
        for key, value in zip(keys, values, strict=True):
            send(test, kind, value, key)
        found = [ranks.get(("g", rank + 1)) for rank in range(len(keys))]
    assert found == (keys if ascending else keys[::-1])


@pytest.mark.parametrize(("is_inherited", "position"), [(True, position_of), (False, ranked_position)])
def test_a_ranking_of_an_earlier_release_keeps_its_stored_positions(monkeypatch, is_inherited, position):
    app, marked = App("a"), planner._marked
    table(app).group_by(itemgetter("g")).top(1, by=VALUE, ascending=True)
    inherited = {it.topic for it in app._graph.steps if is_inherited}
    monkeypatch.setattr(planner, "_marked", lambda steps, _: marked(steps, inherited))
    with app.test() as test:
        send(test, "text", "zebra")
        stored = b"".join(it for store in test._run._backends.values() for _, it in store.items())
    assert b'"' + b64encode(position("zebra")[:6]) in stored
