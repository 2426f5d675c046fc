"""A broker finds coordinators that its settings do not name, but never those of a cluster that it copies."""

import asyncio
from pathlib import Path
from random import Random

import pytest

from streamkeep import Admin
from streamkeep_broker.log.directories.inventory import take_inventory
from streamkeep_broker.log.directories.quorum_note import QUORUM_NOTE_NAME
from streamkeep_common.errors import ClusterMismatchError
from streamkeep_coordinator.metadata.rebuild import rebuild
from streamkeep_coordinator.storage.force import recover_by_force
from streamkeep_coordinator.storage.rebuilt import write_rebuilt
from tests.simulated.cluster.growing import FIRST, NEW, Growing, grow
from tests.simulator.recovery.copies import restore, take_copy
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import DATA, SimHost

NOTE = Path(DATA) / QUORUM_NOTE_NAME


def without_the_first_machine(story):
    """Run the story on a grown cluster whose brokers name only the lost coordinator. Broker 2 is down."""

    async def whole(simulation):
        world = Growing(simulation)
        async with world.on_one_machine() as cluster:
            await cluster.admin.create_topic("t", partitions=1)
            await world.start_machines()
            await grow(cluster)
        world.lose_machine(1)
        world.brokers[2].cut_power()
        await story(world)

    run_simulation(1, whole)


async def registers(world, number=2):
    done, _ = await asyncio.wait([world.launch_broker(number)], timeout=20)
    return any(each.exception() is None for each in done)


async def start_first_empty(world, initial_members):
    restore(world.coordinators[1], {})
    world.of_coordinators["initial_members"] = initial_members
    await world.start_coordinator(1)


@pytest.mark.parametrize("initial_members", [None, "", f"1@{FIRST}"], ids=["gone", "empty", "other cluster"])
def test_a_restarted_broker_registers_whatever_became_of_its_configured_coordinator(initial_members):
    async def story(world):
        if initial_members is not None:
            await start_first_empty(world, initial_members)
        for _ in range(2):
            assert await registers(world)
            world.brokers[2].cut_power()

    without_the_first_machine(story)


def test_a_broker_that_finds_only_another_cluster_still_says_so():
    async def story(world):
        world.lose_machine(3)
        world.coordinators[2].kill()
        await start_first_empty(world, f"1@{FIRST}")
        assert not await registers(world)
        assert [type(each) for each in world.failures] == [ClusterMismatchError]

    without_the_first_machine(story)


@pytest.mark.parametrize(
    "changed", [{}, {"coordinators": "drill:7101"}, {"advertised": "drill:7201"}], ids=str
)
def test_a_restored_copy_never_reaches_its_running_original(changed):
    """Copied files may keep all settings. A disk's snapshot keeps the inodes, but has another setting."""

    async def story(world):
        original = world.brokers[2]
        if not changed:
            world.brokers[2] = SimHost(world.simulation, original.name)
            restore(world.brokers[2], take_copy(original))
        world.of_brokers |= changed
        assert world.brokers[2].disk.exists(NOTE)
        async with world.client() as client, Admin(client) as admin:
            before = (await admin.describe_cluster()).brokers[1].broker_epoch
            assert not await registers(world)
            assert (await admin.describe_cluster()).brokers[1].broker_epoch == before

    without_the_first_machine(story)


def recovered(world, number):
    recover_by_force(world.coordinators[number].disk, Path(DATA), Random(1), now_ms=1)


def rebuilt(world, number):
    host = world.coordinators[number]
    restore(host, {})
    found = rebuild([take_inventory(each.disk, Path(DATA)) for each in world.brokers.values()])
    where = {"cluster_id": found.cluster_id, "cluster_epoch": found.cluster_epoch, "coordinator_id": number}
    address = f"{host.name}:7101"
    write_rebuilt(host.disk, Path(DATA), Random(1), found.records(), **where, address=address, now_ms=1)


@pytest.mark.parametrize("repair", [recovered, rebuilt])
@pytest.mark.parametrize("number", [1, 3], ids=["configured", "remembered"])
def test_a_recovered_or_rebuilt_quorum_is_found_even_if_it_starts_after_the_broker(repair, number):
    async def story(world):
        world.lose_machine(3)
        world.coordinators[2].kill()
        repair(world, number)
        starting = world.launch_broker(2)
        await asyncio.sleep(15)
        await world.start_coordinator(number)
        await asyncio.wait_for(starting, 20)
        await asyncio.sleep(1)
        world.brokers[2].cut_power()
        assert NEW[2].encode() not in take_copy(world.brokers[2]).get(NOTE, b"")
        assert await registers(world)

    without_the_first_machine(story)


def test_a_configured_coordinator_comes_before_remembered_ones_that_still_run_the_old_cluster():
    async def story(world):
        world.brokers[3].kill()
        rebuilt(world, 1)
        await world.start_coordinator(1)
        assert await registers(world)
        await asyncio.sleep(1)
        assert not world.brokers[2].disk.exists(NOTE), "only the rebuilt quorum has no further members"

    without_the_first_machine(story)


def test_a_damaged_note_is_written_again():
    async def story(world):
        disk = world.brokers[2].disk
        intact = disk.read_file(NOTE)
        disk.flip_bit(NOTE, 100, 1)
        await world.start_coordinator(1)
        assert await registers(world)
        await asyncio.sleep(1)
        assert disk.read_file(NOTE) == intact

    without_the_first_machine(story)
