from __future__ import annotations

from itertools import pairwise

import pytest

from streamkeep.producer.sweeps import MAX_INTERVAL_S, STANDSTILL_S, Sweeps
from tests.support.clock import ManualClock


def late_clock(*late_s: float) -> ManualClock:
    clock = ManualClock()
    clock.late_s += late_s
    return clock


async def test_right_after_a_standstill_nothing_is_given_up() -> None:
    looks = Sweeps(late_clock(0.0, 130.0, 0.0, STANDSTILL_S + 0.1, 0.1), 120.0)
    seen_s = [await looks.next() for _ in range(3)]
    stood_still_s = [later - earlier for earlier, later in pairwise(seen_s)]
    late_s = [130.0, STANDSTILL_S + 0.1 + 0.1]
    assert stood_still_s == pytest.approx([2 * MAX_INTERVAL_S + each for each in late_s])


async def test_a_loop_that_is_always_late_gives_up_all_the_same() -> None:
    late_s = STANDSTILL_S + 0.1
    clock = late_clock(*[late_s] * 10)
    began_s, looks = clock.monotonic(), Sweeps(clock, 120.0)
    waited_s = [await looks.next() - began_s for _ in range(2)]
    two_sleeps_s = 2 * (MAX_INTERVAL_S + late_s)
    assert waited_s == pytest.approx([two_sleeps_s, 2 * two_sleeps_s])
