"""A few seeds of the simulator's queue worlds.

make sim WORLD=queues SEEDS=500        make sim WORLD=queue-programs SEED=17 (with its trace)
"""

import pytest

from tests.simulator.queues.story import run_programs_seed, run_seed


# In seed 116, a new leader of the queue's topic reports a high watermark that is not current yet.
@pytest.mark.parametrize("seed", [0, 1, 116])
def test_a_queue_keeps_its_invariants_under_faults(seed):
    assert run_seed(seed).counts["change written"]


@pytest.mark.parametrize("seed", range(4))
def test_no_generated_worker_acknowledges_a_job_that_it_has_not_processed(seed):
    assert any(kind.startswith("fault ") for kind in run_programs_seed(seed).counts)
