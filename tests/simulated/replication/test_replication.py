"""Whole clusters with replicas through everything that can go wrong, seed by seed.

make sim WORLD=replication SEEDS=200 FROM=0        make sim WORLD=replication SEED=17 (with its trace)
"""

from __future__ import annotations

import pytest

from tests.simulated.other_processes import printed_in_two_processes
from tests.simulator.replication.story import run_brief_seed_with_holes, run_seed
from tests.simulator.seeds import seeds


@pytest.mark.parametrize("seed", seeds(3))
def test_what_is_acknowledged_stays_and_everybody_gets_on_whatever_happens(seed: int) -> None:
    run_seed(seed)


@pytest.mark.parametrize("seed", seeds(1))
def test_partitions_mend_themselves_after_all_brokers_have_lost_segments(seed: int) -> None:
    counts = run_brief_seed_with_holes(seed).counts
    assert counts["hole gone"]
    assert counts["time looked up"]


def test_a_world_without_compaction_whose_seed_once_cut_a_wrong_frame_as_a_torn_one() -> None:
    run_seed(600578, compaction=False, holes=False)


def test_one_seed_gives_one_trace_in_every_process() -> None:
    """It also checks the world's promises for this seed."""
    program = "from tests.simulator.replication.story import run_seed\nprint(run_seed(3).digest)\n"
    one, other = printed_in_two_processes(program)
    assert one == other
    assert len(one) == 1
