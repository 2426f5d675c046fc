"""A record that comes late corrects its result, or the application says that it is left out."""

import random
from collections import Counter

import pytest

from streamkeep.streams import App, ProcessingError, daily, hopping, session, sliding, tumbling

HOUR = 3_600_000


def counting(window, *, rekey=False, **options):
    app = App("a")
    stream = app.stream("in", key=str, value=str)
    (stream.key_by(str) if rekey else stream).window(window, **{"grace": "0s"} | options).count().to("out")
    return app


def send(test, *times):
    for time in times:
        test.send("in", "k", key="k", at=time)


def results(test):
    return [(each["start_ms"], each["value"]) for _, each in test.read("out")]


@pytest.mark.parametrize("rekey", [False, True])
def test_a_result_comes_on_time_and_is_corrected_until_its_window_expires(rekey, caplog):
    with counting(tumbling("10ms"), rekey=rekey, grace="5ms", allowed_lateness="20ms").test() as test:
        send(test, 1, 15)
        assert results(test) == [(0, 1)]
        test.restart()
        send(test, 2, 34, 3)
        assert (results(test), caplog.text) == ([(0, 1), (0, 2), (10, 1), (0, 3)], "")
        send(test, 35, 4)
        assert (len(results(test)), test.metrics.late) == (4, 1)
        assert "raise allowed_lateness=" in caplog.text


@pytest.mark.parametrize("emit", ["final", "updates"])
@pytest.mark.parametrize("rekey", [False, True])
@pytest.mark.parametrize(("window", "size", "every"), [(hopping("9h", "4h"), 9, 4), (daily("UTC"), 24, 24)])
def test_the_last_result_of_each_window_counts_all_records_within_the_lateness(
    window, size, every, rekey, emit
):
    rng, expected = random.Random(size), Counter()
    with counting(window, rekey=rekey, emit=emit, allowed_lateness="4d").test(partitions=2) as test:
        for now in range(100, 400, 2):
            key, hour = rng.choice("abcd"), now - rng.randrange(60)
            test.send("in", key, key=key, at=hour * HOUR)
            expected.update((key, start * HOUR) for start in range(hour - hour % every, hour - size, -every))
            if rng.random() < 0.2:
                rng.choice([test.restart, test.end])()
        test.advance("30d")
        assert {(key, each["start_ms"]): each["value"] for key, each in test.read("out")} == expected
        assert not any(test._run._backends.values())


def test_a_correction_replaces_a_retained_result():
    app = App("a")
    kept = app.stream("in", key=str).window(tumbling("10ms"), allowed_lateness="1h").count().retain("1h")
    with app.test() as test:
        send(test, 1, 10, 2)
        assert [each.value for each in kept.get("k")] == [2]


@pytest.mark.parametrize("window", [sliding("1s"), session("1s")])
def test_windows_whose_bounds_depend_on_records_cannot_be_corrected(window):
    with pytest.raises(ValueError, match="longer grace"):
        counting(window, allowed_lateness="1s")


@pytest.mark.parametrize("rekey", [False, True])
@pytest.mark.parametrize("window", [tumbling("1s"), sliding("1s"), session("1s")])
def test_late_records_are_logged_at_a_limited_rate(window, rekey, caplog):
    with counting(window, rekey=rekey).test() as test:
        send(test, HOUR, 1, 2, 3)
        test.advance_clock("10s")
        send(test, 4)
    assert caplog.text.count("misses records") == 2 and "so far: 4" in caplog.text


def test_a_program_that_reads_its_late_records_is_not_warned(caplog):
    app = App("a")
    windows = app.stream("in", key=str).window(tumbling("1s"), allowed_lateness="0s")
    windows.count()
    windows.late.to("late")
    with app.test() as test:
        send(test, HOUR, 1)
        assert (len(test.read("late")), test.metrics.late, caplog.text) == (1, 1, "")


def test_a_join_of_streams_keeps_its_late_records():
    app = App("a")
    app.stream("in", key=str).join(app.stream("other", key=str), max, within="1s", grace="0s")
    with app.test() as test:
        send(test, HOUR, HOUR - 1, 1)
        assert (len(test.read("a.too-late")), test.metrics.late) == (2, 1)


def joining(**options):
    app = App("a")
    app.stream("in", key=str).join(app.table("rows", key=str, value=str), lambda _, row: row, **options).to(
        "out"
    )
    return app


def test_a_join_logs_a_record_that_is_older_than_its_row_but_not_one_without_a_row(caplog):
    with joining().test() as test:
        send(test, 1)
        assert not caplog.text
        test.send("rows", "new", key="k", at=9)
        send(test, 2, 3)
        assert (test.read("out"), caplog.text.count("latest=True")) == ([], 1)


def test_the_latest_row_is_the_one_written_last_whatever_its_time(caplog):
    with joining(latest=True).test() as test:
        for row, time in [("a", 50), ("b", 90), ("c", 20), (None, 95), ("d", 5), (None, 3)]:
            test.send("rows", row, key="k", at=time)
            test.restart()
            send(test, 1)
        assert ([row for _, row in test.read("out")], caplog.text) == (list("abcd"), "")
        assert not any(test._run._backends.values())


@pytest.mark.parametrize("time", [1_700_000_000_000, 60_000, "1970-01-20T00:00"])
def test_a_time_in_seconds_stops_the_application(time):
    app = App("a")
    app.stream("in", value=dict, time=lambda it: it["at"]).to("out")
    with app.test() as test:
        test.send("in", {"at": time})
        with pytest.raises(ProcessingError, match="multiply seconds by 1000"):
            test.send("in", {"at": 1_700_000_000})
        assert len(test.read("out")) == 1
