"""A disk that is slow again and again counts as slow, but not one that has had a bad moment."""

import pytest

from streamkeep_broker.log.directories.flush_times import FlushTimes

QUICK = [0.002] * 10


def typical_s(durations):
    """After flushes that follow each other at once. A negative duration is a pause."""
    times, now_s = FlushTimes(), 0.0
    for each in durations:
        now_s += abs(each)
        if each > 0:
            times.add(each, now_s)
    return times.recent(now_s, running_s=0.0).median_s


def test_quick_flushes_between_slow_ones_do_not_hide_them():
    assert typical_s([*QUICK, 1.5, 1.5, *QUICK, -1.5, 1.5, *QUICK]) == 1.5


@pytest.mark.parametrize(
    "history",
    [[1.9], [0.8] * 10, [1.0, *QUICK, -3] * 5, [*([1.5, 1.5, *QUICK] * 3), -10]],
    ids=["one slow flush", "one slow period", "mostly well", "long ago"],
)
def test_a_disk_that_has_recovered_is_quick(history):
    assert typical_s([*QUICK, *history, *QUICK]) == 0.002


def test_long_flushes_do_not_count_while_others_end():
    times = FlushTimes()
    for tenth in range(1, 200):
        times.add(0.002 if tenth % 10 else 1.0, tenth / 10)
    assert times.recent(20.0, running_s=0.0).median_s == 0.002
