"""A wrong clock must not delete what a right one would keep."""

from __future__ import annotations

import random

import pytest

from streamkeep_broker.log.retention_clock import RetentionClock
from tests.support.clock import ManualClock

HOUR_S = 3_600.0
DAY_S = 24 * HOUR_S


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def time(clock: ManualClock) -> RetentionClock:
    return RetentionClock(clock)


def test_a_clock_that_runs_is_followed(clock: ManualClock, time: RetentionClock) -> None:
    for _ in range(100):
        clock.now_s += HOUR_S
        clock.wall_ahead_s += 1.0  # it is a little fast
        assert time.now_ms() == clock.now_ms()


def test_a_step_back_is_followed_at_once(clock: ManualClock, time: RetentionClock) -> None:
    clock.wall_ahead_s -= 8 * DAY_S
    assert time.now_ms() == clock.now_ms()


def test_a_step_ahead_that_is_taken_back_was_never_believed(clock: ManualClock, time: RetentionClock) -> None:
    right_ms = clock.now_ms()
    clock.wall_ahead_s += 8 * DAY_S
    assert time.now_ms() == right_ms
    clock.now_s += HOUR_S - 1
    assert time.now_ms() == right_ms + (HOUR_S - 1) * 1000
    clock.wall_ahead_s -= 8 * DAY_S
    assert time.now_ms() == clock.now_ms()


def test_a_step_ahead_that_stays_is_believed_after_an_hour(
    clock: ManualClock, time: RetentionClock, caplog: pytest.LogCaptureFixture
) -> None:
    clock.wall_ahead_s += 8 * DAY_S
    time.now_ms()
    clock.now_s += HOUR_S
    assert time.now_ms() == clock.now_ms()
    assert len(caplog.messages) == 1 and "ahead by 691200 s" in caplog.messages[0]


def test_a_second_step_starts_the_hour_again(clock: ManualClock, time: RetentionClock) -> None:
    right_ms = clock.now_ms()
    for step_s in (120, 8 * DAY_S):
        clock.wall_ahead_s += step_s
        time.now_ms()
        clock.now_s += HOUR_S - 1
    assert time.now_ms() == right_ms + 2 * (HOUR_S - 1) * 1000


@pytest.mark.parametrize("error_s", [-8 * DAY_S, 8 * DAY_S])
def test_the_coordinator_reveals_a_clock_that_was_wrong_from_the_start(
    clock: ManualClock, error_s: float
) -> None:
    right_ms = clock.now_ms()
    clock.wall_ahead_s += error_s
    time = RetentionClock(clock)
    time.coordinator_reports(right_ms)
    assert time.now_ms() <= right_ms <= time.stamp_ms()


@pytest.mark.parametrize("coordinator_agrees", [True, False])
def test_stamps_follow_a_step_back_only_when_the_coordinator_agrees(
    clock: ManualClock, time: RetentionClock, coordinator_agrees: bool
) -> None:
    right_ms = clock.now_ms()
    time.coordinator_reports(right_ms)
    clock.wall_ahead_s -= 8 * DAY_S
    time.coordinator_reports(clock.now_ms() if coordinator_agrees else right_ms)
    assert time.stamp_ms() == right_ms
    clock.now_s += HOUR_S
    assert time.stamp_ms() == (clock.now_ms() if coordinator_agrees else right_ms + HOUR_S * 1000)


def test_stamps_are_never_early_once_a_correct_coordinator_has_reported() -> None:
    for seed in range(300):
        rng, clock, has_reported = random.Random(seed), ManualClock(), False
        errors_s = (0, -8 * DAY_S, 8 * DAY_S)
        clock.wall_ahead_s = rng.choice(errors_s)
        time = RetentionClock(clock)
        for _ in range(12):
            clock.now_s += rng.choice((1, 1, 2 * HOUR_S))
            clock.wall_ahead_s = rng.choice(errors_s)
            right_ms = clock.now_ms() - round(clock.wall_ahead_s * 1000)
            if rng.random() < 0.5:
                time.coordinator_reports(right_ms)
                has_reported = True
            assert time.stamp_ms() >= right_ms or not has_reported, f"seed {seed}"


def test_a_coordinator_whose_clock_goes_wrong_changes_nothing(
    clock: ManualClock, time: RetentionClock
) -> None:
    for error_s in (0, 8 * DAY_S, -8 * DAY_S):
        time.coordinator_reports(clock.now_ms() + round(error_s * 1000))
        clock.now_s += 2 * HOUR_S
        assert time.now_ms() == time.stamp_ms() == clock.now_ms()


def test_state_does_not_expire_in_the_first_hour_unless_its_retention_is_shorter(
    clock: ManualClock, time: RetentionClock
) -> None:
    clock.now_s += 60
    assert (time.expiry_time_ms(60_000), time.expiry_time_ms(86_400_000)) == (clock.now_ms(), 0)
    clock.now_s += HOUR_S
    assert time.expiry_time_ms(86_400_000) == clock.now_ms()


def restarted(clock: ManualClock, time: RetentionClock, *, down_s: float) -> RetentionClock:
    note = time.note()
    clock.now_s += down_s
    time = RetentionClock(clock)
    time.continue_from(note)
    return time


@pytest.mark.parametrize("starts", [1, 5])
def test_a_clock_that_is_wrong_from_the_start_gets_an_hour_however_often_the_broker_starts(
    clock: ManualClock, time: RetentionClock, starts: int
) -> None:
    clock.now_s += 2 * HOUR_S
    right_ms, note = clock.now_ms(), time.note()
    clock.wall_ahead_s += 365 * DAY_S
    for number in range(1, starts + 1):
        time = RetentionClock(clock)
        time.continue_from(note)
        clock.now_s += 3_500 / starts
        assert time.expiry_time_ms(86_400_000) == right_ms + number * 3_500_000 // starts
        note = time.note()


def test_a_broker_that_never_runs_for_an_hour_still_expires_data(
    clock: ManualClock, time: RetentionClock
) -> None:
    for start in range(200):
        time = restarted(clock, time, down_s=300)
        clock.now_s += 300
        behind_s = (clock.now_ms() - time.expiry_time_ms(86_400_000)) / 1000
        assert behind_s >= 0
        assert behind_s <= 2 * HOUR_S or start < 12


def test_a_wrong_time_that_was_trusted_is_dropped_when_the_clock_is_corrected(clock: ManualClock) -> None:
    clock.wall_ahead_s = 365 * DAY_S
    time = RetentionClock(clock)
    clock.now_s += 2 * HOUR_S
    note, clock.wall_ahead_s = time.note(), 0
    time = RetentionClock(clock)
    time.continue_from(note)
    assert time.expiry_time_ms(86_400_000) == clock.now_ms()
