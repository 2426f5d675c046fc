"""A window over corrected results counts each of them once, or the application is refused."""

import random
from operator import attrgetter

import pytest

from streamkeep.streams import (
    App,
    TopologyError,
    count,
    count_distinct,
    hopping,
    least,
    session,
    total,
    tumbling,
)
from streamkeep.streams.engine.state.history import RESERVED

VALUE = attrgetter("value")
BETWEEN = {
    "nothing": lambda results: results,
    "filter": lambda results: results.filter(lambda window: window.value % 2),
    "flat_map": lambda results: results.flat_map(lambda window: [window] * (window.value % 3)),
    "branch": lambda results: results.records().map(VALUE).branch(lambda window: window.value > 1)[1],
    "rollup": lambda results: results.window(tumbling("20ms"), allowed_lateness="200ms").count(),
}


def counts(app, lateness="100ms", *, rekey=False):
    stream = app.stream("in", key=str, value=str)
    return (
        (stream.key_by(str) if rekey else stream).window(tumbling("10ms"), allowed_lateness=lateness).count()
    )


def summing(lateness="100ms"):
    app = App("a")
    counts(app, lateness).window(tumbling("1h"), grace="0s").agg(sum=total(VALUE)).to("out")
    return app


def send(test, *times):
    for time in times:
        test.send("in", "k", key="k", at=time)


def parts(test):
    return [
        (store, key) for store in test._run._backends.values() for key in store if key.startswith(RESERVED)
    ]


@pytest.mark.parametrize("between", BETWEEN)
@pytest.mark.parametrize(
    ("rekey", "options"),
    [
        (False, {"grace": "300ms"}),
        (True, {"allowed_lateness": "1s"}),
        (False, {"grace": "1s", "emit": "updates"}),
    ],
)
def test_late_records_give_the_results_of_sorted_ones(between, rekey, options, caplog):
    def run(records):
        app = App("a")
        windows = BETWEEN[between](counts(app, rekey=rekey)).window(hopping("80ms", "40ms"), **options)
        windows.agg(n=count(), sum=total(VALUE), low=least(VALUE), kinds=count_distinct(VALUE)).to("out")
        with app.test(partitions=1) as test:
            for time, key in records:
                test.send("in", key, key=key, at=time)
                if time % 7 == 0:
                    test.restart()
            test.advance("1h")
            assert not any(test._run._backends.values())
            latest = {(key, each["start_ms"]): each["value"] for key, each in test.read("out")}
        return {window: value for window, value in latest.items() if value["n"]}

    rng = random.Random(between)
    records = [(now - rng.randrange(90), rng.choice("aab")) for now in range(200, 600, 3)]
    assert run(records) == run(sorted(records)) != {}
    assert not caplog.text


def test_only_the_results_that_can_still_be_corrected_are_kept_apart():
    with summing().test() as test:
        send(test, *range(0, 1_000, 10))
        assert len(parts(test)) == 11


def test_a_correction_that_comes_after_the_rollup_has_closed_is_late():
    with summing().test() as test:
        send(test, 3_599_999, 3_600_000, 3_599_999)
        assert ([each["value"] for _, each in test.read("out")], test.metrics.late) == ([{"sum": 1}], 1)
        assert len(test.read("a.too-late")) == 1


def test_a_window_that_was_stored_without_its_parts_takes_no_correction_of_those():
    with summing().test() as test:
        send(test, 1, 11)
        for store, key in parts(test):
            del store[key]
        test.restart()
        send(test, 21, 12)
        send(test, 2)
        test.end()
        assert ([each["value"] for _, each in test.read("out")], test.metrics.late) == ([{"sum": 4}], 1)


@pytest.mark.parametrize(("before", "after", "expected"), [("0s", "100ms", 4), ("100ms", "0s", 3)])
def test_lateness_can_be_added_and_removed_while_the_rollup_is_open(before, after, expected):
    with summing(before).test() as old, summing(after).test() as new:
        send(old, 1, 11)
        for name in ("_backends", "_offsets", "_logs"):
            setattr(new._run, name, getattr(old._run, name))
        new.restart()
        send(new, 21, 12)
        new.end()
        assert ([each["value"] for _, each in new.read("out")], parts(new)) == ([{"sum": expected}], [])


@pytest.mark.parametrize("rekey", [False, True])
@pytest.mark.parametrize(
    "later",
    [
        lambda results: results.count(),
        lambda results: results.key_by(lambda _: "all").window(tumbling("1h")).count(),
        lambda results: results.window(session("1h"), grace="0s").count(),
        lambda results: results.window(tumbling("1h")).fold(int, lambda sum_, window: sum_ + window.value),
    ],
)
def test_corrections_that_would_count_twice_are_refused(later, rekey):
    later(counts(app := App("a"), "0s", rekey=rekey))
    with app.test() as test:
        send(test, 1, 11, 2)
        assert test.metrics.late == 1
    later(counts(app := App("a"), "1s", rekey=rekey))
    with pytest.raises(TopologyError, match="count it more than once"), app.test():
        pass
