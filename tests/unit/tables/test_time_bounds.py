"""The search for records that a time bound cuts off, judged by looking at every record."""

import random

import duckdb
import pytest

from streamkeep.datatypes.time_bounds import LateSearch, exact_condition, late_searches


def searched(rest, until_ms, time_of, most=None):
    search, read = LateSearch(rest, until_ms), 0
    while window := search.next_window()[:most]:
        assert window[0] in rest and window[-1] in rest
        search.add(window, list(map(time_of, window)))
        read += len(window)
    assert read < 3_000 or search.is_short
    return search.found


@pytest.mark.parametrize("count", [0, 1, 999, 1_400, 10**9])
def test_ordered_timestamps_have_no_late_record(count):
    assert searched(range(7, 7 + count), 7, lambda offset: offset) is None


def test_one_late_record_is_found_anywhere_in_a_short_partition():
    for late in range(1, 20_000, 1_013):
        assert searched(range(20_000), 5, lambda offset, late=late: 4 if offset == late else 5) == (late, 4)


@pytest.mark.parametrize("count", [240, 10**6])
def test_late_records_are_found_if_they_are_so_large_that_windows_are_cut_short(count):
    assert searched(range(1, count), 1, lambda offset: offset % (count // 2), most=2) == (count // 2, 0)
    assert searched(range(1, count), 1, lambda offset: offset % (count - 1), most=2) == (count - 1, 0)


def test_the_start_of_a_repeated_period_is_found_in_a_long_partition():
    rng = random.Random(1)
    for _ in range(200):
        period, loads = rng.randint(100, 10 ** rng.randint(3, 8)), rng.randint(2, 40)
        found = searched(range(3, period * loads), 3, lambda offset, period=period: offset % period)
        assert found and found.offset % period == found.timestamp_ms < 3, (period, loads)


@pytest.mark.parametrize(("since_ms", "until_ms"), [(1_000, 2_001), (None, 60_000), (5, None), (5, 2**62)])
def test_the_condition_selects_exactly_the_range_in_any_time_zone(since_ms, until_ms):
    with duckdb.connect() as database:
        database.execute("set timezone = 'Asia/Tokyo'")
        times = "select range as ms, make_timestamptz(range * 1000) as _timestamp from range(70000)"
        query = f"select min(ms), max(ms) + 1 from ({times}) where {exact_condition(since_ms, until_ms)}"
        assert database.sql(query).fetchall() == [(since_ms or 0, min(until_ms or 70_000, 70_000))]


def searched_together(rests, until_ms, time_of):
    """Return the partitions with a late record, and the number of windows, each of which costs a fetch."""
    searches, windows = late_searches(rests, until_ms), 0
    for partition, search in searches.items():
        while window := search.next_window()[:100]:
            search.add(window, [time_of(partition, offset) for offset in window])
            windows += 1
    return {partition for partition, search in searches.items() if search.found}, windows


@pytest.mark.parametrize("count", [1_000, 10**6])
def test_many_partitions_cost_about_two_fetches_each(count):
    found, windows = searched_together(dict.fromkeys(range(200), range(count)), 0, lambda _, offset: offset)
    assert not found and windows < 2.5 * 200


def test_among_many_partitions_each_has_its_ends_checked_and_the_longest_its_middle():
    rests = dict.fromkeys(range(200), range(10**5)) | {150: range(2 * 10**5)}
    late = {70: [3], 90: [10**5 - 2], 150: range(50_000, 150_000)}
    found, _ = searched_together(rests, 1, lambda at, offset: int(offset not in late.get(at, ())))
    assert found == set(late)
