"""A mirror link between two whole clusters under faults, with switchovers, failovers and failbacks.

make sim WORLD=mirroring SEEDS=300 FROM=0
make sim WORLD=mirroring SEED=17 (with its trace)
"""

import pytest

from tests.simulator.mirroring.seeds import run_seed
from tests.simulator.seeds import seeds


@pytest.mark.parametrize("seed", seeds(3))
def test_moving_the_writers_keeps_transactions_whole_and_loses_no_record_without_saving_it(seed):
    run_seed(seed)
