"""A few seeds of the world in which months pass: make sim WORLD=months SEEDS=500"""

import pytest

from tests.simulator.months import story
from tests.simulator.seeds import seeds


@pytest.mark.parametrize("seed", seeds(4))
def test_default_retention_waits_for_readers_and_refuses_no_producer(seed):
    counts = story.run_seed(seed).counts
    assert counts["orders deleted"] or counts["orders deleted after waiting"] or counts["limit reached"]
