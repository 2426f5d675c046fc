"""A classic group on whole clusters under faults, over the Kafka protocol.

make sim WORLD=classic SEEDS=200 FROM=0        make sim WORLD=classic SEED=17 (with its trace)
"""

import pytest

from tests.simulator.classic.story import run_seed
from tests.simulator.seeds import seeds


@pytest.mark.parametrize("seed", seeds(1))
def test_a_classic_group_has_one_owner_per_partition_keeps_its_offsets_and_survives_failover(seed):
    run_seed(seed)
