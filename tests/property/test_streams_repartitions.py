"""Inserting a repartition or a restart anywhere in a topology changes no result. SEEDS runs more."""

import os
import random

import pytest

from tests.support.streams.described import Generator, describe, run


@pytest.mark.parametrize("seed", range(int(os.environ.get("SEEDS", "20"))))
def test_a_repartition_or_a_restart_changes_no_result(seed):
    case, rng = Generator(seed, like_kafka=False, records=40).case, random.Random(seed)
    partitions = rng.randint(1, 2)
    if partitions > 1:  # Records without a key are then spread out, and fail a step that has no repartition.
        case.records[:] = [each for each in case.records if each[1] is not None]
    plain = run(case, partitions=partitions)
    repartitions = {number for number in range(len(case.nodes)) if rng.random() < 0.6}
    assert run(case, partitions=partitions, repartitions=repartitions) == plain, describe(case)
    restarts = {number for number in range(len(case.records)) if rng.random() < 0.25}
    assert run(case, partitions=partitions, restarts=restarts) == plain, describe(case)
