"""Every operation can be killed after any request that changes a cluster, and then be run again.

Between two such requests an operation only reads, so a kill there has the same effect as the earlier kill.
"""

import itertools

import pytest

from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.plans import DEFAULT_SKIP, MirrorOperationError
from streamkeep.mirror.operations.switchover import cancel_switchover, switchover
from tests.simulated.mirror_operations.scenes import (
    AFTER_FAILOVER,
    CUT_FROM_MIRROR,
    CUT_FROM_SOURCE,
    clear_away,
    disaster,
    fail_over,
    mirrored,
    run_and_kill,
    said,
)
from tests.simulator.regions import in_two_regions


@in_two_regions
async def test_failover_and_failback_end_the_same_wherever_they_are_killed(regions):
    east, west = regions.east, regions.west
    for changes in itertools.count(1):
        topic = f"t{changes}"
        config = await disaster(regions, topic)
        was_killed = await run_and_kill(regions, fail_over, config, changes)
        assert set(said(await regions.operate(fail_over, config))) <= {f"already-cut {topic}"}
        assert (await west.values(topic), await west.offset(topic)) == (AFTER_FAILOVER, 1)
        assert await west.values(f"{topic}.diverged") == CUT_FROM_MIRROR
        await west.write(topic, [b"new"])
        assert (await west.records(topic))[0][-1].offset == 4 + DEFAULT_SKIP
        was_killed |= await run_and_kill(regions, failback, config, changes)
        await regions.operate(failback, config)
        assert await east.values(f"{topic}.diverged") == CUT_FROM_SOURCE
        link = await regions.run_link(config.reversed())
        assert await east.values(topic) == await west.values(topic)
        await regions.stop_link(link)
        await clear_away(regions)
        if not was_killed:
            break
    assert changes > 8


@in_two_regions
async def test_a_killed_switchover_can_be_finished_or_cancelled(regions):
    east, west = regions.east, regions.west
    for changes in itertools.count(1):
        topic = f"t{changes}"
        config, link = await mirrored(regions, topic)
        was_killed = await run_and_kill(regions, switchover, config, changes)
        if await west.state(topic) != "writable":
            await run_and_kill(regions, cancel_switchover, config, 1)
            await regions.operate(cancel_switchover, config)
            await east.commit(topic, b"more", offset=3)
            assert await run_and_kill(regions, switchover, config, changes)
        else:
            with pytest.raises(MirrorOperationError, match="too late"):
                await regions.operate(cancel_switchover, config)
        assert [await east.state(topic), await west.state(topic)].count("writable") <= 1
        await regions.operate(switchover, config)
        assert (await east.state(topic), await west.state(topic)) == ("mirror", "writable")
        assert await west.values(topic) == await east.values(topic)
        assert await west.offset(topic) == await east.offset(topic)
        await regions.stop_link(link)
        await clear_away(regions)
        if not was_killed:
            break
    assert changes > 8


@in_two_regions
async def test_a_drill_clears_away_what_killed_drills_have_left(regions):
    """Each drill begins by deleting its scratch topics, so a sample of the places to kill it is enough."""
    config, _ = await mirrored(regions)
    for changes in (20, 60, 100):
        assert await run_and_kill(regions, drill, config, changes)
    assert (await regions.operate(drill, config)).findings == []
    for side in (regions.east, regions.west):
        assert [each.name for each in await side.admin.list_topics() if "drill" in each.name] == []
