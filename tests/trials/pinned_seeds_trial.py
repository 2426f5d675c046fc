"""Seeds of the replication world that once failed: `make trial NAME=pinned-seeds`.

A seed replays the same events only on the same code, so these are now further random worlds.
"""

import pytest

from tests.simulator.replication.story import run_seed


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(5049, id="a power cut at the end of a cut: held to what was acknowledged before it"),
        pytest.param(200026, id="a log begun anew just where it ended: held to hold what it held"),
        pytest.param(200216, id="corrupt after a power cut, and registered: held to be whole"),
        pytest.param(200238, id="a disk emptied, and too full to be set up: held to be a fault"),
        pytest.param(300168, id="damaged and torn: held to have what it has no more"),
        pytest.param(301052, id="a log whose very name a power cut took: held to what was in it"),
        pytest.param(630429, id="a log that is not flushed, being cut: held to have lost what it kept"),
        pytest.param(631585, id="an operator who was refused for a moment: held to have given up"),
        pytest.param(700085, id="registered just before its disk was emptied: held to have said so"),
    ],
)
def test_pinned_seeds_that_were_judged_wrongly(seed: int) -> None:
    run_seed(seed, compaction=False, holes=False)


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(300327, id="logs that a full disk kept closed at the start passed for lost"),
        pytest.param(300468, id="a clean stop hid a power cut that no coordinator had heard of"),
        pytest.param(302165, id="a flush ended for somebody who had been cancelled"),
        pytest.param(631845, id="a leader that had lost its empty log dropped what it wrote since"),
    ],
)
def test_pinned_seeds_that_found_faults(seed: int) -> None:
    run_seed(seed, compaction=False, holes=False)
