"""Long work fails only when it stops advancing."""

import random

import pytest

from streamkeep_common.errors import UnavailableError, UnknownTopicError
from streamkeep_common.progress import ProgressDeadline
from tests.simulator.simulation import run_simulation
from tests.support.clock import ManualClock


async def test_one_advancing_item_holds_off_the_deadline_and_one_that_starts_over_does_not():
    deadline = ProgressDeadline(5, clock := ManualClock())
    for second in range(100):
        deadline.observe("advances at first", min(second, 50))
        deadline.observe("starts over", second % 3 * 1_000)
        assert deadline.has_passed == (second > 55)
        await clock.sleep(1)


@pytest.mark.parametrize(
    ("error", "advancing", "expected"),
    [(UnavailableError, 0, 2), (UnavailableError, 7, 8), (UnknownTopicError, 7, 1)],
)
async def test_the_time_for_retries_starts_at_the_first_failure_after_progress(error, advancing, expected):
    deadline, attempts = ProgressDeadline(5, clock := ManualClock()), []

    async def step():
        attempts.append(None)
        deadline.observe("step", min(len(attempts), advancing))
        await clock.sleep(60)
        raise error("failed")

    with pytest.raises(error):
        await deadline.retry(step, random.Random(1))
    assert len(attempts) == expected


def test_a_block_is_cancelled_only_after_it_has_stopped_advancing():
    async def story(simulation):
        clock, finished = simulation.machine("operator").clock, []
        deadline = ProgressDeadline(5, clock)

        async def work():
            async with deadline.enforced():
                for seconds in (4, 4, 4, 6):
                    await clock.sleep(seconds)
                    deadline.advance()
                    finished.append(seconds)

        with pytest.raises(TimeoutError):
            await work()
        assert finished == [4, 4, 4]

    run_simulation(1, story)
