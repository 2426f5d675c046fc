"""A rollup has no row for a window of which a filter has left nothing, as in SQL."""

from operator import attrgetter

import pytest

from streamkeep.datatypes.row_keys import REPLACEABLE_HEADER
from streamkeep.streams import App, count, total, tumbling

HOUR_MS = 3_600_000
NOW_MS = 100 * HOUR_MS


def quiet_minutes(app, **options):
    """Count for each hour the minutes that have only one record."""
    minutes = app.stream("in", key=str, value=str).window(tumbling("1m")).count()
    hours = minutes.filter(lambda minute: minute.value == 1).window(tumbling("1h"), **options)
    return hours.agg(minutes=count(), records=total(attrgetter("value")))


def run(test, *times):
    for time in times:
        test.send("in", "", key="k", at=time)
    test.end()
    test.restart()


def rows(test, column):
    latest = {each.key: each.value for each in test.records("out", key=bytes, value=dict)}
    return [row[column] for row in latest.values() if row is not None]


@pytest.mark.parametrize("emit", ["final", "updates"])
@pytest.mark.parametrize("start", [HOUR_MS, NOW_MS + HOUR_MS])
def test_the_row_is_deleted_and_can_come_back(start, emit):
    quiet_minutes(app := App("a"), emit=emit).to_rows("out", key="k")
    with app.test(now=NOW_MS) as test:
        run(test, start)
        assert rows(test, "minutes") == [1]
        run(test, start + 1)
        assert rows(test, "minutes") == []
        run(test, start + 60_000)
        assert rows(test, "minutes") == [1]
        assert all(REPLACEABLE_HEADER in it.headers for it in test.records("out", key=bytes, value=bytes))


@pytest.mark.parametrize("is_mapped", [False, True])
@pytest.mark.parametrize("start", [HOUR_MS, NOW_MS + HOUR_MS])
def test_a_further_rollup_does_not_count_the_emptied_window(start, is_mapped):
    hours = quiet_minutes(app := App("a"))
    hours = hours.map(lambda hour: hour.value["records"] + 1) if is_mapped else hours
    hours.window(tumbling("1d")).agg(hours=count()).to_rows("out", key="k")
    with app.test(now=NOW_MS) as test:
        run(test, start, start + HOUR_MS)
        assert rows(test, "hours") == [2]
        run(test, start + 1)
        assert rows(test, "hours") == [1]
        run(test, start + HOUR_MS + 1)
        assert rows(test, "hours") == []


@pytest.mark.parametrize("was_published", [True, False])
def test_queries_do_not_find_the_emptied_window(was_published):
    hours = quiet_minutes(app := App("a")).retain("7d")
    with app.test(now=NOW_MS, partitions=1) as test:
        test.send("in", "", key="k", at=HOUR_MS)
        test.send("in", "", key="other", at=HOUR_MS + 120_000)
        if was_published:
            run(test)
        assert len(hours.get("k")) == was_published
        run(test, HOUR_MS + 1)
        assert hours.get("k") == []


def test_a_stream_which_cannot_delete_gets_the_result_of_no_records():
    quiet_minutes(app := App("a"), allowed_lateness="1d").to("out")
    with app.test(now=NOW_MS) as test:
        run(test, HOUR_MS)
        run(test, HOUR_MS + 1)
        assert [each["value"]["minutes"] for _, each in test.read("out")] == [1, 0]
