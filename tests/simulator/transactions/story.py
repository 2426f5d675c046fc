"""One seed: replication, a group, compaction and transactions under faults, then the verdict."""

from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from streamkeep_broker.transactions import host as transaction_host
from streamkeep_common import topics
from streamkeep_coordinator.metadata import internal_topics
from tests.simulator.groups import report as groups_report
from tests.simulator.groups import story as groups
from tests.simulator.groups import world as groups_world
from tests.simulator.replication import world as replication_world
from tests.simulator.replication.counting import counting
from tests.simulator.replication.lasting import VERDICTS, outlast_a_sickness
from tests.simulator.replication.recovery import recover
from tests.simulator.replication.watching import Watch
from tests.simulator.seed_run import Result, run_story, trouble, until
from tests.simulator.transactions.faults import FAULTS
from tests.simulator.transactions.world import TransactionsWorld

SMALLER = (
    (topics, "TRANSACTIONS_PARTITIONS", 2),
    (internal_topics, "TRANSACTIONS_PARTITIONS", 2),
    (transaction_host, "EXPIRY_S", groups.EXPIRY_S),
    (replication_world, "WRITERS", 1),
    (groups_world, "MEMBERS", 2),
)
"""Fewer idle partitions and plain clients leave the time of a seed to transactions."""

REQUIRED = (
    "rows stored",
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
        await outlast_a_sickness(world)
        await trouble(world, FAULTS | VERDICTS, simulation.rng("faults"))
        simulation.note("healed")
        world.heal()
        await recover(world)
        await until(lambda: not world.lag(), 60, "the group has read everything", instead=world.lag)
        await world.finish()
        await world.check_idle_state()
    return Result.of(simulation)


@contextmanager
def shortened(watch):
    with groups.shortened(watch), ExitStack() as stack:
        for module, name, value in SMALLER:
            stack.enter_context(patch.object(module, name, value))
        yield


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    watch = Watch()
    return run_story(
        seed,
        lambda simulation: story(simulation, watch),
        shortened=shortened(watch),
        keep_trace=keep_trace,
        has_rows=True,
    )
