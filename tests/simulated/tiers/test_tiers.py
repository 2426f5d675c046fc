"""Tiered topics in whole simulated clusters.

make sim WORLD=tiers SEEDS=300        make sim WORLD=tiers SEED=17 (with its trace)
"""

import asyncio

import pytest

from streamkeep_broker.log.directories import tier_note
from tests.simulator.journal.accidents import contents, put
from tests.simulator.seeds import seeds
from tests.simulator.tiers.accidents import ACCIDENTS
from tests.simulator.tiers.scenes import SCENES, T, offloaded, play
from tests.simulator.tiers.story import run_seed


@pytest.mark.parametrize("seed", seeds(1))
def test_a_tiered_topic_stays_one_log_under_faults(seed):
    assert run_seed(seed, has_bad_bucket=False).counts["released"]


@pytest.mark.parametrize("seed", seeds(1))
def test_backups_erasure_and_local_retention_go_on_in_a_bucket_that_is_merely_bad(seed):
    assert run_seed(seed, has_bad_bucket=True).counts["backup with fresh objects"]


@pytest.mark.parametrize("scene", SCENES + ACCIDENTS)
def test_that(scene):
    play(scene)


def test_no_note_is_written_into_a_copy_that_has_replaced_the_log_directory():
    async def scene(world):
        await offloaded(world)
        host, path = world.cluster.brokers[world.leader(T)], world.log(world.leader(T), T).path
        await asyncio.sleep(2)
        host.disk.remove_file(path / tier_note.NAME)
        copy = contents(host.disk, path.parent)
        host.disk.remove_tree(path.parent)
        put(host.disk, path.parent, copy)
        for tier in host.machine.component.tiers:
            tier.note = None  # so that it is due
        await asyncio.sleep(3)
        assert contents(host.disk, path.parent) == copy

    play(scene)
