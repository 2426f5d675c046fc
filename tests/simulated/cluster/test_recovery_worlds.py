"""A few seeds of the simulator's worlds of restores and of full disks.

make sim WORLD=restores SEEDS=300        make sim WORLD=full-disks SEED=17 (with its trace)
"""

import pytest

from streamkeep import Producer
from tests.simulator.recovery import full_disks, restores
from tests.simulator.recovery.copies import restore, take_copy
from tests.simulator.recovery.world import World
from tests.simulator.simulation import run_simulation


@pytest.mark.parametrize("seed", range(3))
def test_a_restored_cluster_refuses_to_run_or_stores_what_it_acknowledges(seed):
    assert restores.run_seed(seed).counts["transaction"]


@pytest.mark.parametrize("seed", range(2))
def test_a_full_disk_stops_producers_and_nothing_else(seed):
    assert full_disks.run_seed(seed).counts["backlog drained"]


def test_a_producer_that_outlives_a_return_to_snapshots_shares_its_id_with_no_new_one():
    async def story(simulation):
        world = World(simulation, coordinators=1)

        async def start_from(copies):
            for host, copy in copies.items():
                host.kill()
                restore(host, copy)
            await world.start()

        await world.start()
        await world.create_topic()
        key = await world.create_topic(), 0
        snapshots = {host: take_copy(host) for host in world.hosts}
        await start_from(snapshots)
        async with world.cluster.client() as client, Producer(client) as survivor:
            await world.send(survivor, (key[0], 1))
            await start_from(snapshots)
            for first in world.told:  # A producer gets its id from the first leader that it writes to.
                async with world.cluster.client() as other, Producer(other) as new:
                    await world.send(new, first)
                    world.acknowledged(key, *await world.send(new, key))
            world.acknowledged(key, *await world.send(survivor, key))
        await world.check_records()

    run_simulation(1, story)
