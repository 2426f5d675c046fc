"""One seed from beginning to end: a cluster, a lasting fault, faults for a minute, and then peace."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from unittest.mock import patch

from streamkeep_broker.replication.pushing import followed, push_session
from streamkeep_common import topics
from streamkeep_common.limits import KIB
from streamkeep_coordinator.metadata import internal_topics
from streamkeep_coordinator.triage import verdicts
from tests.simulator.replication.counting import counting
from tests.simulator.replication.faults import FAULTS, FAULTS_WITH_COMPACTION
from tests.simulator.replication.holes import lose_in_every_table, losing_segments, require_mended
from tests.simulator.replication.lasting import VERDICTS, outlast_a_sickness
from tests.simulator.replication.lookups import Lookups
from tests.simulator.replication.recovery import recover
from tests.simulator.replication.watching import Watch
from tests.simulator.replication.world import Plan, ReplicationWorld
from tests.simulator.seed_run import Result, run_story, trouble
from tests.simulator.simulation import Simulation

FILLING_S = 8.0
"""Long enough for the writers to close some segments."""
SMALLER = (
    (followed, "FAR_BEHIND_BYTES", 8 * KIB),
    (followed, "CAUGHT_UP_BYTES", 2 * KIB),
    (push_session, "CHUNK_BYTES", 4 * KIB),
    (verdicts, "HOLD_S", 4.0),
    (verdicts, "MAX_HOLD_S", 8.0),
)


async def story(
    simulation: Simulation, watch: Watch, *, compaction: bool, holes: bool, is_brief: bool = False
) -> Result:
    """A brief one has no other faults than lost segments."""
    plan = Plan.draw(simulation)
    if compaction:
        plan = plan.with_compaction(simulation.rng("compaction"))
    world = ReplicationWorld(simulation, watch, plan.with_closed_segments() if holes else plan)
    with counting(world), _small_offsets_topic():
        await world.begin()
        lookups = Lookups(world)
        if holes:
            lookups.start("first")
        await (asyncio.sleep(FILLING_S) if is_brief else outlast_a_sickness(world))
        faults = FAULTS_WITH_COMPACTION if compaction else FAULTS
        async with losing_segments(world) if holes else nullcontext():
            if not is_brief:
                await trouble(world, faults | VERDICTS, simulation.rng("faults"))
        simulation.note("healed")
        world.heal()
        await require_mended(world)
        await recover(world)
        if holes:
            lookups.start("last")
            await lose_in_every_table(world)
    return Result.of(simulation)


@contextmanager
def _small_offsets_topic() -> Iterator[None]:
    """One partition, whose segments close soon."""
    with (
        patch.object(topics, "OFFSETS_PARTITIONS", 1),
        patch.object(internal_topics, "OFFSETS_PARTITIONS", 1),
        patch.dict(internal_topics.INTERNAL_SETTINGS, segment_bytes="4096"),
    ):
        yield


@contextmanager
def shortened(watch: Watch) -> Iterator[None]:
    """What is far, late or large in a real cluster is so sooner here; and all is watched."""
    with ExitStack() as stack:
        stack.enter_context(watch.watching())
        for module, name, value in SMALLER:
            stack.enter_context(patch.object(module, name, value))
        yield


def has_holes(seed: int) -> bool:
    return seed % 4 in {1, 2}


def run_seed(seed: int, *, keep_trace: bool = False, compaction: bool = True, holes: bool = True) -> Result:
    """Raises SeedFailedError.

    The worlds of odd seeds have a compacted topic, unless `compaction` is off. Half of the odd and of the
    even ones lose closed segments, unless `holes` is off.
    """
    watch = Watch()
    return run_story(
        seed,
        partial(story, watch=watch, compaction=compaction and seed % 2 == 1, holes=holes and has_holes(seed)),
        shortened=shortened(watch),
        keep_trace=keep_trace,
        has_rows=True,
    )


def run_brief_seed_with_holes(seed: int) -> Result:
    """All brokers of a world with a compacted topic lose segments, twice. Raises SeedFailedError."""
    watch = Watch()
    brief = partial(story, watch=watch, compaction=True, holes=True, is_brief=True)
    return run_story(seed, brief, shortened=shortened(watch), has_rows=True)


def run_short_seed(seed: int, story: Callable[[ReplicationWorld], Awaitable[None]]) -> Result:
    """Only `story` happens to a world of three brokers. Raises SeedFailedError."""

    async def tell(simulation: Simulation) -> Result:
        world = ReplicationWorld(simulation, watch, replace(Plan.draw(simulation), brokers=3))
        await world.begin()
        await story(world)
        return Result.of(simulation)

    watch = Watch()
    return run_story(seed, tell, shortened=shortened(watch))
