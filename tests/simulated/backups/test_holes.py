"""Uploads, backups and mirrors never pass over a hole: they wait until it is mended, or stop and say so."""

import asyncio
from contextlib import suppress

import pytest

from streamkeep.backup import BackupError
from streamkeep_common.errors import StreamkeepError
from tests.simulated.cluster.test_mending import RECORDS, Scene, T
from tests.simulator.backups.world import few_partitions, started
from tests.simulator.simulation import run_simulation

VALUES = [b"%-1000d" % number for number in range(RECORDS)]
each_case = pytest.mark.parametrize(("how", "restarts"), [("cut", False), ("removed", True)])


def play(story, *, brokers):
    async def main(simulation):
        async with started(simulation, brokers=brokers) as world:
            await story(world, Scene(world.east.cluster, world.east.client, world.east.admin))

    with few_partitions():
        run_simulation(1, main, max_time_s=900)


async def make_holes(scene, how, *, restarts):
    """Give each replica another hole."""
    await asyncio.sleep(20)

    for broker, host in scene.cluster.brokers.items():
        if restarts:
            host.kill()
        scene.harm(broker, broker, how)
    if restarts:
        await asyncio.gather(*map(scene.cluster.launch_broker, scene.cluster.brokers))


async def without_a_tier(scene, brokers):
    await scene.admin.create_topic(
        T, partitions=1, replication_factor=brokers, settings={"segment_bytes": "16384", "tier": "off"}
    )
    await scene.write(range(RECORDS))


@each_case
def test_a_backup_of_replicas_with_different_holes_is_whole(how, restarts):
    async def story(world, scene):
        await without_a_tier(scene, 3)
        await make_holes(scene, how, restarts=restarts)
        await scene.admin.alter_topic_settings(T, set={"tier": "on"})
        await world.back_up(wait_s=200)
        await world.restore()
        assert await world.west.values(T) == [VALUES]

    play(story, brokers=3)


@each_case
def test_a_backup_fails_at_a_hole_in_the_only_replica(how, restarts):
    async def story(world, scene):
        await without_a_tier(scene, 1)
        await make_holes(scene, how, restarts=restarts)
        await scene.admin.alter_topic_settings(T, set={"tier": "on"})
        with pytest.raises(BackupError, match=f"{T}-0"):
            await world.back_up(wait_s=10)
        assert not [each for each in await world.archive().list_backups() if T in each.topics]

    play(story, brokers=1)


@pytest.mark.parametrize("brokers", [1, 3])
def test_a_hole_whose_records_are_in_the_bucket_is_read_from_there(brokers):
    async def story(world, scene):
        await without_a_tier(scene, brokers)
        await scene.admin.alter_topic_settings(T, set={"tier": "on"})
        await world.back_up()
        await scene.stop()
        for broker in scene.cluster.brokers:
            scene.harm(broker, broker, "cut")
        await asyncio.gather(*map(scene.cluster.launch_broker, scene.cluster.brokers))
        assert [record.value for record in await scene.read()] == VALUES
        await scene.write([RECORDS])
        await world.back_up(wait_s=200)
        await world.restore()
        assert await world.west.values(T) == [[*VALUES, b"%-1000d" % RECORDS]]

    play(story, brokers=brokers)


@each_case
def test_a_mirror_of_replicas_with_different_holes_is_whole(how, restarts):
    async def story(world, scene):
        await without_a_tier(scene, 3)
        await make_holes(scene, how, restarts=restarts)
        world.start_link(world.config(T))
        async with asyncio.timeout(200):
            while True:
                with suppress(StreamkeepError):
                    if await world.west.values(T) == [VALUES]:
                        return
                await asyncio.sleep(2)

    play(story, brokers=3)


def test_a_mirror_stops_at_a_hole_in_the_only_replica_and_says_so():
    async def story(world, scene):
        await without_a_tier(scene, 1)
        await make_holes(scene, "cut", restarts=True)
        world.start_link(world.config(T))
        await asyncio.sleep(20)
        (copied,) = await world.west.values(T)
        assert len(copied) < RECORDS
        assert copied == VALUES[: len(copied)]
        (status,) = (await world.west.admin.describe_mirror("dr")).topics
        assert list(status.stopped) == [0], status

    play(story, brokers=1)
