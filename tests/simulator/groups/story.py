"""One seed from beginning to end: a cluster and a group, faults for a minute, then peace, and all is read."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from streamkeep_broker.groups import host as group_host
from streamkeep_broker.log import retention_clock
from streamkeep_broker.log.background import cleaner
from streamkeep_common import topics
from streamkeep_coordinator.metadata import internal_topics
from tests.simulator.groups.faults import FAULTS
from tests.simulator.groups.idle import TRUSTED_AFTER_S
from tests.simulator.groups.world import GroupsWorld
from tests.simulator.replication import story as replication
from tests.simulator.replication.counting import counting
from tests.simulator.replication.lasting import VERDICTS, outlast_a_sickness
from tests.simulator.replication.recovery import recover
from tests.simulator.replication.watching import Watch
from tests.simulator.seed_run import Result, run_story, trouble, until
from tests.simulator.simulation import Simulation

OFFSETS_PARTITIONS = 2
"""Of 50 all but one would only take time."""

WORTHWHILE_BYTES = 1_000
"""So that the offsets topic is compacted many times, and new hosts load what compaction has left."""

EXPIRY_S = 2.0


async def story(simulation: Simulation, watch: Watch) -> Result:
    world = GroupsWorld(simulation, watch)
    with counting(world):
        await world.begin()
        await outlast_a_sickness(world)
        await trouble(world, FAULTS | VERDICTS, simulation.rng("faults"))
        simulation.note("healed")
        world.heal()
        await recover(world)
        await until(lambda: not world.lag(), 60, "the group has read everything", instead=world.lag)
        await world.check_idle_state()
    return Result.of(simulation)


@contextmanager
def shortened(watch: Watch) -> Iterator[None]:
    with (
        replication.shortened(watch),
        few_offsets_partitions(),
        patch.object(cleaner, "WORTHWHILE_BYTES", WORTHWHILE_BYTES),
        patch.object(group_host, "EXPIRY_S", EXPIRY_S),
        # Any group that seems idle is then deleted, so that a wrong clock would lose its offsets.
        patch("streamkeep_broker.groups.offsets.MAX_IDLE_GROUPS", 0),
        patch.object(retention_clock, "TRUSTED_AFTER_S", TRUSTED_AFTER_S),
    ):
        yield


@contextmanager
def few_offsets_partitions() -> Iterator[None]:
    with ExitStack() as stack:
        for module in (topics, internal_topics):
            stack.enter_context(patch.object(module, "OFFSETS_PARTITIONS", OFFSETS_PARTITIONS))
        yield


def run_seed(seed: int, *, keep_trace: bool = False) -> Result:
    """Raises SeedFailedError."""
    watch = Watch()
    return run_story(
        seed, lambda simulation: story(simulation, watch), shortened=shortened(watch), keep_trace=keep_trace
    )
