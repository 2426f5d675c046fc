"""Focused tests of cases that the seeds of the mirroring simulation reach only now and then."""

from contextlib import aclosing

import pytest

from streamkeep import TopicPartition, errors
from streamkeep.mirror.logs.diverged import LogReader
from tests.simulator.mirroring.story import run_seed
from tests.simulator.regions import in_two_regions


@pytest.mark.parametrize("start", [0, 2])
def test_reading_a_tail_that_another_command_has_cut_fails_instead_of_waiting_forever(start):
    @in_two_regions
    async def story(regions):
        await regions.east.admin.create_topic("t", partitions=1)
        await regions.east.write("t", [b"kept"] * 2)
        async with aclosing(LogReader(regions.east.client)) as logs:
            with pytest.raises(errors.OffsetOutOfRangeError, match="from offset 5 to 2"):
                _ = [each async for each in logs.frames(TopicPartition("t", 0), start, 5)]

    story()


def test_a_switchover_succeeds_after_a_power_cut_moves_the_log_start_back_below_a_hole():
    run_seed(135)
