"""Models of Kafka's transactional producers on whole clusters under faults.

make sim WORLD=kafka-transactions SEEDS=300 FROM=0
make sim WORLD=kafka-transactions SEED=17 (with its trace)
"""

import pytest

from tests.simulator.kafka_transactions.story import run_seed
from tests.simulator.seeds import seeds


@pytest.mark.parametrize("seed", seeds(2))
def test_committed_records_and_offsets_appear_exactly_once_and_aborted_ones_never(seed):
    run_seed(seed)
