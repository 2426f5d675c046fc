"""`make exactly-once` in small."""

import pytest

from tests.trials.exactly_once import run


@pytest.mark.process
async def test_each_flight_is_counted_once_although_a_broker_and_the_loop_are_killed():
    assert await run(seconds=4, loop_kills=1, seed=1) == 0
