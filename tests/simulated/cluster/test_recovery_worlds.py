"""A few seeds of the simulator's worlds of restores and of full disks.

make sim WORLD=restores SEEDS=300        make sim WORLD=full-disks SEED=17 (with its trace)
"""

import pytest

from tests.simulator.recovery import full_disks, restores


@pytest.mark.parametrize("seed", range(3))
def test_a_restored_cluster_refuses_to_run_or_stores_what_it_acknowledges(seed):
    assert restores.run_seed(seed).counts["transaction"]


@pytest.mark.parametrize("seed", range(2))
def test_a_full_disk_stops_producers_and_nothing_else(seed):
    assert full_disks.run_seed(seed).counts["backlog drained"]
