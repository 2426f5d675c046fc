"""Distinct counts are exact up to their limit, and percentiles are within their stated error."""

import json
import random
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from itertools import permutations

import duckdb
import pytest

from streamkeep.streams import (
    App,
    ProcessingError,
    count,
    count_distinct,
    percentile,
    session,
    sliding,
    total,
    tumbling,
)

PERCENTS = (1, 25, 50, 99, 99.9, 100)
PLACES = pytest.mark.parametrize("window", [None, tumbling("1h"), sliding("1h"), session("1h")])


def aggregate(values, window=None, *, rekey=False, errors="stop", **aggregates):
    """Return the last result for the values, which the records refer to by their indexes."""
    app = App("a", errors=errors)
    stream = app.stream("in", key=str, value=int).map(values.__getitem__)
    stream = stream.key_by(lambda _: "all") if rekey else stream
    (stream.window(window, grace="0s") if window else stream).agg(**aggregates).to("out")
    with app.test(partitions=2) as test:
        for index in range(len(values)):
            test.send("in", index, key=str(index * rekey), at=index // 20)
        test.restart()
        test.end()
        result = test.read("out")[-1][1]
    return result["value"] if window else result


@PLACES
@pytest.mark.parametrize(("size", "rekey"), [(1, False), (2, False), (60, False), (101, True)])
def test_both_agree_with_duckdb(window, size, rekey):
    rng = random.Random(size)
    values = [rng.choice([rng.randint(-3, 3), rng.lognormvariate(0, 6), -rng.random()]) for _ in range(size)]
    query = f"SELECT count(DISTINCT v), quantile_disc(v, {[round(each / 100, 3) for each in PERCENTS]})"
    distinct, exact = duckdb.execute(
        f"{query} FROM unnest(?::JSON::DOUBLE[]) t(v)", [json.dumps(values)]
    ).fetchone()
    result = aggregate(
        values, window, rekey=rekey, n=count_distinct(), **{f"p{it}": percentile(it) for it in PERCENTS}
    )
    assert result.pop("n") == distinct
    assert list(result.values()) == pytest.approx(exact, rel=0.01 + 1e-12)


def test_equal_values_count_once_however_they_are_written():
    noon = datetime(2024, 1, 1, 12, tzinfo=UTC)
    equals = [
        [100, 100.0, Decimal("100.00")],
        [0, -0.0],
        ["100"],
        [b"100"],
        [False],
        [float("inf")],
        [2**70],
        [2**70 + 1],
        [("a", 1), ["a", 1.0]],
        [{"a": 1, "b": 2}, {"b": 2, "a": 1}],
        [noon, noon.astimezone(timezone(timedelta(hours=2)))],
    ]
    assert aggregate([each for values in equals for each in values], n=count_distinct()) == {"n": len(equals)}


def test_missing_values_are_ignored():
    assert aggregate([None, float("nan")], n=count_distinct(), p=percentile(50)) == {"n": 0, "p": None}


@PLACES
@pytest.mark.parametrize("rekey", [False, True])
def test_a_record_that_would_pass_the_limit_of_a_count_fails(window, rekey):
    columns = {"n": count_distinct(limit=3), "all": count()}
    assert aggregate([1, 2, 3, 1], window, rekey=rekey, **columns) == {"n": 3, "all": 4}
    with pytest.raises(ProcessingError, match="limit of 3 values"):
        aggregate([1, 2, 3, 4, 1], window, rekey=rekey, **columns)
    assert aggregate([1, 2, 3, 4, 1], window, rekey=rekey, errors="skip", **columns) == {"n": 3, "all": 4}


@PLACES
def test_a_percentile_is_exact_unless_another_value_is_close(window):
    columns = {"median": percentile(50), "high": percentile(99)}
    assert aggregate([404, 200, 404, 200, 200], window, **columns) == {"median": 200, "high": 404}


def test_close_values_give_one_percentile_in_any_order():
    results = {aggregate(values, p=percentile(99))["p"] for values in permutations([404, 404, 405, 406])}
    assert len(results) == 1 and results.pop() == pytest.approx(406, rel=0.01)


@PLACES
@pytest.mark.parametrize("rekey", [False, True])
def test_a_total_of_only_none_is_none(window, rekey):
    assert aggregate([None, float("nan")], window, rekey=rekey, sum=total()) == {"sum": None}
    assert aggregate([None, 0], window, rekey=rekey, sum=total()) == {"sum": 0}


@pytest.mark.parametrize("bad", ["7", float("inf"), 10**400, [1]], ids=lambda bad: type(bad).__name__)
def test_a_value_that_has_no_percentile_fails_its_record(bad):
    assert aggregate([0, bad], errors="skip", n=count(), p=percentile(100)) == {"n": 1, "p": 0}


@pytest.mark.parametrize("percent", [0.95, 101, float("nan"), "50", len])
def test_a_fraction_is_not_taken_for_a_percentage(percent):
    with pytest.raises(ValueError, match="from 1 to 100"):
        percentile(percent)


def test_limits_that_a_keys_state_cannot_hold_are_refused():
    with pytest.raises(ValueError, match="from 1 to 300000"):
        count_distinct(limit=1_000_000)
    with pytest.raises(ValueError, match="lower limit="):
        aggregate([], **{name: count_distinct() for name in "abcd"})
