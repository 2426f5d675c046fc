"""Tiered topics in whole simulated clusters.

make sim WORLD=tiers SEEDS=300        make sim WORLD=tiers SEED=17 (with its trace)
"""

import pytest

from tests.sim.seeds import seeds
from tests.sim.tiers.accidents import ACCIDENTS
from tests.sim.tiers.scenes import SCENES, play
from tests.sim.tiers.story import run_seed


@pytest.mark.parametrize("seed", seeds(1))
def test_a_tiered_topic_stays_one_log_under_faults(seed):
    assert run_seed(seed).counts["released"]


@pytest.mark.parametrize("scene", SCENES + ACCIDENTS)
def test_that(scene):
    play(scene)
