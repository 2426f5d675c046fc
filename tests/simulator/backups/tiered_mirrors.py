"""A failover and a failback between two clusters whose records are only in the bucket."""

from streamkeep.errors import StreamkeepError
from streamkeep.mirror.operations.failback import failback
from tests.simulated.mirror_operations.scenes import AFTER_FAILOVER, disaster, fail_over
from tests.simulator.backups.world import few_partitions, started
from tests.simulator.seed_run import Result, run_story
from tests.simulator.violation import require

TIERED = {"tier": "on", "tier_upload_ms": "1s", "local_retention_ms": "0"}
UPLOADED_S = 4
SAME = "tiering changes nothing that a failover or a failback keeps"


async def check(region, expected):
    found = await region.values("t")
    require(found == expected, SAME, f"{found} instead of {expected}")


async def story(simulation):
    async with started(simulation) as world:
        east, west = world.east, world.west
        await world.enable_tier(west)
        world.link_settings = TIERED
        config = await disaster(world)
        await east.admin.alter_topic_settings("t", set=TIERED)
        await world.sleep(UPLOADED_S)
        await world.operate(fail_over, config)
        await west.commit("t", b"new")
        await world.sleep(UPLOADED_S)
        expected = [[*each, b"new"] for each in AFTER_FAILOVER]
        await check(west, expected)
        try:
            await world.operate(failback, config)
            await world.run_link(config.reversed())
        except StreamkeepError as error:
            require(False, SAME, f"the old source does not follow: {error}")
        await world.sleep(UPLOADED_S)
        await check(east, expected)
    return Result.of(simulation)


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return run_story(seed, story, shortened=few_partitions(), keep_trace=keep_trace, has_rows=True)
