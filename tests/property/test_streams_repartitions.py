"""Inserting a repartition or a restart anywhere in a topology changes no result. SEEDS runs more."""

import os
import random
from collections import Counter

import pytest

from tests.support.streams.described import Generator, describe, run

SESSIONS_OF_NONE = 111
"""This seed has a record without a key in the buffer that orders a session's input."""


@pytest.mark.parametrize("seed", sorted({*range(int(os.environ.get("SEEDS", "20"))), SESSIONS_OF_NONE}))
def test_a_repartition_or_a_restart_changes_no_result(seed):
    case, rng = Generator(seed, like_kafka=False, records=40).case, random.Random(seed)
    partitions = rng.randint(1, 2)
    plain = run(case, partitions=partitions, keyless=(failed := Counter()))
    repartitions = {number for number in range(len(case.nodes)) if rng.random() < 0.6}
    moved = run(case, partitions=partitions, repartitions=repartitions, keyless=(still_failed := Counter()))
    # Records without a key are spread out, so they fail in a step that reads several partitions in place.
    assert moved == plain or (partitions > 1 and failed - still_failed), describe(case)
    restarts = {number for number in range(len(case.records)) if rng.random() < 0.25}
    assert run(case, partitions=partitions, restarts=restarts) == plain, describe(case)
    if moved != plain:  # Those records are the only cause.
        case.records[:] = [each for each in case.records if each[1] is not None]
        plain = run(case, partitions=partitions)
        assert run(case, partitions=partitions, repartitions=repartitions) == plain, describe(case)
