"""Folding waiting ranges into spans, under the random operations of the queue's model."""

import pytest

from streamkeep_broker.groups.queues import folding, journal, schedule
from streamkeep_broker.groups.queues.dispatcher import Dispatcher
from tests.property.test_queue_core import SIZES, WEIGHTS, Run


class FoldingRun(Run):
    def check_every_job_is_stored_once(self):
        super().check_every_job_is_stored_once()
        for entry in self.unfinished.values():
            if entry.was_asleep:
                entry.losses = entry.crashes = entry.suspicions = 0

    def step_clock(self):
        self.capacities = {}
        for step_ms in (1_200, 0, 0, -1_200):
            self.now_ms += step_ms
            self.turn()

    def release(self):
        self.settle(outcomes=("released",))
        self.capacities = {}


@pytest.mark.parametrize("first_seed", [0, 15])
def test_no_folded_job_is_lost_repeated_early_or_miscounted(first_seed, monkeypatch):
    def replace(self, span, real=schedule.Schedule.replace):
        was_stored.add(span.id in run.journal.state.spans)
        real(self, span)

    was_stored = set()
    monkeypatch.setattr(journal, "SLOTS", 5)
    monkeypatch.setattr(schedule, "SIZES", SIZES)
    monkeypatch.setattr(schedule.Schedule, "replace", replace)
    monkeypatch.setattr(folding, "FIRST_REST_MS", 1)
    monkeypatch.setattr(Dispatcher, "is_near_limit", True)
    weights = WEIGHTS | {
        FoldingRun.step_clock: 2,
        Run.change_retention: 2,
        Run.truncate: 0.3,
        FoldingRun.release: 3,
    }
    for seed in range(first_seed, first_seed + 15):
        run = FoldingRun(seed, has_due_times=True)
        for operation in run.rng.choices(list(weights), list(weights.values()), k=150):
            operation(run)
        run.drain()
    assert was_stored == {False, True}, "jobs were folded into both new and existing spans"
