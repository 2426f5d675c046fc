"""Which simulated worlds there are, and one seed of one of them as a worker process runs it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.simulator.backups import story as backups_story
from tests.simulator.classic import story as classic_story
from tests.simulator.groups import report as groups_report
from tests.simulator.groups import story as groups_story
from tests.simulator.kafka_transactions import story as kafka_transactions_story
from tests.simulator.mirroring import seeds as mirroring_story
from tests.simulator.months import story as months_story
from tests.simulator.programs import story as programs_story
from tests.simulator.queues import story as queues_story
from tests.simulator.quorum import report as quorum_report
from tests.simulator.quorum import story as quorum_story
from tests.simulator.recovery import full_disks, restores
from tests.simulator.registry import story as registry_story
from tests.simulator.replication import report as replication_report
from tests.simulator.replication import story as replication_story
from tests.simulator.retention import story as retention_story
from tests.simulator.seed_run import Result, SeedFailedError
from tests.simulator.tiers import story as tiers_story
from tests.simulator.transactions import story as transactions_story


@dataclass(frozen=True, slots=True)
class SimulatedWorld:
    """`run_seed` takes a seed and `keep_trace`; `required` are the kinds of events that must happen."""

    run_seed: Callable[..., Result]
    required: Sequence[str]


WORLDS = {
    "classic": SimulatedWorld(classic_story.run_seed, classic_story.REQUIRED),
    "full-disks": SimulatedWorld(full_disks.run_seed, full_disks.REQUIRED),
    "groups": SimulatedWorld(groups_story.run_seed, groups_report.REQUIRED),
    "kafka-transactions": SimulatedWorld(
        kafka_transactions_story.run_seed, kafka_transactions_story.REQUIRED
    ),
    "backups": SimulatedWorld(backups_story.run_seed, backups_story.REQUIRED),
    "mirroring": SimulatedWorld(mirroring_story.run_seed, mirroring_story.REQUIRED),
    "months": SimulatedWorld(months_story.run_seed, months_story.REQUIRED),
    "programs": SimulatedWorld(programs_story.run_seed, programs_story.REQUIRED),
    "queue-programs": SimulatedWorld(queues_story.run_programs_seed, queues_story.PROGRAMS_REQUIRED),
    "queues": SimulatedWorld(queues_story.run_seed, queues_story.REQUIRED),
    "quorum": SimulatedWorld(quorum_story.run_seed, quorum_report.REQUIRED),
    "registry": SimulatedWorld(registry_story.run_seed, registry_story.REQUIRED),
    "replication": SimulatedWorld(replication_story.run_seed, replication_report.REQUIRED),
    "restores": SimulatedWorld(restores.run_seed, restores.REQUIRED),
    "retention": SimulatedWorld(retention_story.run_seed, retention_story.REQUIRED),
    "tiers": SimulatedWorld(tiers_story.run_seed, tiers_story.REQUIRED),
    "transactions": SimulatedWorld(transactions_story.run_seed, transactions_story.REQUIRED),
}


@dataclass(frozen=True, slots=True)
class Outcome:
    """Of one seed; `failure` is empty if it passed."""

    seed: int
    counts: Counter[str]
    time_s: float
    failure: str


def run(world: str, seed: int) -> Outcome:
    try:
        result = WORLDS[world].run_seed(seed)
    except SeedFailedError as failure:
        return Outcome(seed, Counter(), 0.0, "\n".join([*failure.last, str(failure)]))
    return Outcome(seed, result.counts, result.time_s, "")
