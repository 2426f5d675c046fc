"""A volume counts late flushes, so each report of one must get exactly one answer."""

import asyncio
from unittest.mock import Mock

from streamkeep_broker.log.directories.flush_timer import FlushTimer
from tests.unit.broker.simulated import simulated


@simulated
async def test_a_stall_ends_although_its_timer_was_restarted_and_ran_out_again(simulation):
    observer = Mock()
    timer = FlushTimer(observer, stall_ms=2_000)
    for _ in range(2):  # The journal does this for an entry that was queued behind a slow header.
        timer.begin()
        await asyncio.sleep(3)
    timer.end()
    assert (observer.flush_is_late.call_count, observer.flush_answered.call_count) == (1, 1)
