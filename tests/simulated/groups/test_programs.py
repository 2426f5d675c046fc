"""Generated consumer programs that raise, time out, and are cancelled or killed.

make sim WORLD=programs SEEDS=2000        make sim WORLD=programs SEED=17 (with its trace)
"""

from collections import Counter

from tests.simulator.programs.plan import READS
from tests.simulator.programs.story import run_seed
from tests.simulator.report import missing

SEEDS = 15


def test_every_committed_offset_was_processed():
    counts = sum((run_seed(seed).counts for seed in range(SEEDS)), Counter())
    required = [f"failed reading {each}" for each in READS] + [
        "failed committing on_revoked",
        "failed committing background",
        "revoked at close",
        "transaction aborted early",
        "transaction timed out in begin",
        "start latest",
    ]
    assert not missing(counts, required)
