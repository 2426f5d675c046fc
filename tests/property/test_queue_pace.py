"""The arithmetic and the notation of a queue's pace."""

import random

import pytest

from streamkeep_broker.groups.queues.pace import Pace
from streamkeep_broker.groups.queues.state import QueueState
from streamkeep_common.queue_pace import parse_rate, rate_text
from streamkeep_proto.v1.queues_pb2 import QueuePause
from tests.support.rates import largest_burst


def take_all(pace, now_ms):
    pace.end_turn(count := pace.begin_turn(now_ms), now_ms, has_free_worker=True)
    return count


@pytest.mark.parametrize("text", ["1/d", "7/m", "1/5s", "3/1500ms", "50/s", "3000/s"])
@pytest.mark.parametrize("late_ms", [0, 100, 10**7])
def test_changing_hosts_never_exceed_the_burst_and_reach_the_rate_unless_they_stall(text, late_ms):
    rng, rate, state, now_ms, times_s = random.Random(1), parse_rate(text), QueueState(), 1_000, []
    Pace(state).set_rate(rate)
    for _ in range(100):
        stored, state = state.snapshot(), QueueState()
        list(state.replay(stored))
        times_s += [now_ms / 1_000] * take_all(pace := Pace(state), now_ms)
        assert take_all(pace, pace.alarm_ms - 1) == 0
        now_ms = pace.alarm_ms + rng.randint(0, late_ms)
    per_s = rate.jobs * 1_000 / rate.period_ms
    assert rate_text(rate) == text and largest_burst(times_s, per_s) <= 1.001 + per_s / 10
    assert late_ms > 100 or len(times_s) >= 0.99 * per_s * (times_s[-1] - times_s[0])


def test_a_clock_that_is_set_back_prolongs_neither_the_rate_nor_a_pause():
    pace = Pace(QueueState())
    pace.set_rate(parse_rate("1/s"))
    take_all(pace, 10**9)
    pace.pause(QueuePause(duration_ms=5_000), 10**9)
    assert [take_all(pace, now_ms) for now_ms in (1_000, 5_999, 6_000)] == [0, 0, 1]


@pytest.mark.parametrize(
    "text", ["", "10", 10, "0/s", "-1/s", "0.5/s", "1/0s", "1/ms", "1/w", "1/M", "1000001/s"]
)
def test_an_ambiguous_or_impossible_rate_is_refused(text):
    with pytest.raises(ValueError, match="such as '10/s'"):
        parse_rate(text)


def test_the_quiet_time_after_the_last_pause_does_not_count_as_pausing():
    pace = Pace(QueueState())
    pace.pause(QueuePause(duration_ms=5_000), 1_000)
    assert pace.describe(0, 302_000).pausing_ms == 5_000
