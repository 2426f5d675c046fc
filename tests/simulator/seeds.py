"""Chooses the seeds of the simulated tests.

SEEDS=n runs n seeds in every test that has several (the default is what the suite has time for); SEED=s runs
that one alone, to replay a failure. SEED_SHIFT=n adds n to every seed, also where a test names its own. To
replay a failure, keep the shift.
"""

from __future__ import annotations

import os


def shifted(seed: int) -> int:
    return seed + int(os.environ.get("SEED_SHIFT") or 0)


def seeds(default: int) -> range:
    one = os.environ.get("SEED")
    if one is not None:
        return range(int(one), int(one) + 1)
    return range(shifted(0), shifted(int(os.environ.get("SEEDS", default))))
