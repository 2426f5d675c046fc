"""One seed: replication, a group, compaction and transactions under faults for a minute, then the verdict."""

from contextlib import contextmanager
from unittest.mock import patch

from streamkeep_common import topics
from streamkeep_coordinator.metadata import internal_topics
from tests.sim.groups import report as groups_report
from tests.sim.groups import story as groups
from tests.sim.replication.counting import counting
from tests.sim.replication.recovery import recover
from tests.sim.replication.watching import Watch
from tests.sim.seed_run import Result, run_story, trouble, until
from tests.sim.transactions.faults import FAULTS
from tests.sim.transactions.world import TransactionsWorld

TRANSACTIONS_PARTITIONS = 2

REQUIRED = (
    *groups_report.REQUIRED,
    "tombstones dropped",
    "copied anew for compaction",
    "transaction committed",
    "transaction aborted",
    "transaction TransactionAbortedError",
    "transaction host killed",
    "transaction host cut off",
    "producer died",
    "producer stalled",
    "request repeated",
)
"""Over a hundred seeds none of these may be zero."""


async def story(simulation, watch):
    world = TransactionsWorld(simulation, watch)
    with counting(world):
        await world.begin()
        await trouble(world, FAULTS, simulation.rng("faults"))
        simulation.note("healed")
        world.heal()
        await recover(world)
        await until(lambda: not world.lag(), 60, "the group has read everything", instead=world.lag)
        await world.finish()
    return Result.of(simulation)


@contextmanager
def shortened(watch):
    with (
        groups.shortened(watch),
        patch.object(topics, "TRANSACTIONS_PARTITIONS", TRANSACTIONS_PARTITIONS),
        patch.object(internal_topics, "TRANSACTIONS_PARTITIONS", TRANSACTIONS_PARTITIONS),
    ):
        yield


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    watch = Watch()
    return run_story(
        seed, lambda simulation: story(simulation, watch), shortened=shortened(watch), keep_trace=keep_trace
    )
