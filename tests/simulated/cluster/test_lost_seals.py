"""Damage before the next checkpoint can look like a torn write or a deletion, but must not spread."""

import asyncio

import pytest

from streamkeep_broker.log.recovery.checkpoints import BEGINNING, write_checkpoints
from streamkeep_broker.log.segment.files import SEGMENT_SUFFIXES
from tests.simulated.cluster.test_mending import BROKERS, RECORDS, T, play
from tests.trials.replication.status import partition_of

ONLY_SEALS = {"checkpoint_ms": "1h", "journal_bytes": "0"}
"""Nothing else then says how far a log was flushed."""


def lose_seal(scene, broker, how="cut"):
    scene.cluster.brokers[broker].disk.remove_file(scene.segments(broker)[-2].with_suffix(".index"))
    scene.harm(broker, -2, how)


def kill_all(scene):
    for host in scene.cluster.brokers.values():
        host.kill()


def is_doubted(scene, broker):
    folder = next(each for each in scene.folders(broker) if each.suffix != ".damaged")
    return scene.cluster.brokers[broker].disk.exists(folder / "doubted")


@pytest.mark.parametrize("how", ["cut", "emptied"])
@pytest.mark.parametrize("is_killed_again", [False, True])
def test_a_replica_whose_seal_is_lost_does_not_make_the_others_drop_records(how, is_killed_again):
    async def story(scene):
        await scene.fill()
        leader = (await partition_of(scene.admin, T)).leader
        kill_all(scene)
        lose_seal(scene, leader, how)
        await asyncio.sleep(20)
        if is_killed_again:  # after its recovery, and before it can report
            before = len(scene.segments(leader))
            scene.cluster.launch_broker(leader)
            while len(scene.segments(leader)) == before:
                await asyncio.sleep(0.0001)
            scene.cluster.brokers[leader].kill()
        await scene.cluster.start_broker(leader)
        await asyncio.sleep(5)
        for broker in set(BROKERS) - {leader}:
            await scene.cluster.start_broker(broker)
        await scene.is_whole()
        assert not is_doubted(scene, leader)

    play(story, **ONLY_SEALS)


def test_it_defers_to_replicas_with_holes_also_if_it_is_the_last_eligible_one():
    async def story(scene):
        await scene.fill()
        kill_all(scene)
        scene.harm(1, 1, "emptied")
        scene.harm(2, 2, "emptied")
        lose_seal(scene, 3)
        await asyncio.sleep(20)
        for broker in BROKERS:
            await scene.cluster.start_broker(broker)
            await asyncio.sleep(5)
        await scene.is_whole()

    play(story, **ONLY_SEALS)


@pytest.mark.parametrize("replicas", [1, 3])
def test_a_power_cut_that_leaves_the_same_files_on_every_broker_needs_no_operator(replicas):
    """It has kept the name of a new segment, but neither its predecessor's last write nor its index."""

    async def story(scene):
        await scene.admin.create_topic(T, partitions=1, replication_factor=replicas)
        await scene.write(range(RECORDS))
        holders = (await partition_of(scene.admin, T)).replicas
        await asyncio.sleep(1)
        for host in scene.cluster.brokers.values():
            host.cut_power()
        for broker in holders:
            disk, path = scene.cluster.brokers[broker].disk, scene.segments(broker)[-1]
            disk.write_file(path.with_stem(f"{RECORDS + 1:020d}"), b"")
        await scene.start()
        assert [int(record.value) for record in await scene.read()] == list(range(RECORDS))
        await scene.write([RECORDS])
        await asyncio.sleep(20)
        assert not await scene.advice()
        assert not any(is_doubted(scene, broker) for broker in holders)

    play(story, **ONLY_SEALS)


@pytest.mark.parametrize("suffixes", [(".log",), SEGMENT_SUFFIXES], ids=["segment", "all-files"])
def test_a_first_segment_that_is_lost_soon_after_a_copy_is_not_taken_for_deleted(suffixes):
    async def story(scene):
        await scene.fill()
        leader = (await partition_of(scene.admin, T)).leader
        kill_all(scene)
        disk, first = scene.cluster.brokers[leader].disk, scene.segments(leader)[0]
        write_checkpoints(disk, first.parent.parent, {first.parent.name: BEGINNING})  # as a quarantine does
        for suffix in suffixes:
            disk.remove_file(first.with_suffix(suffix))
        await asyncio.sleep(20)
        for broker in sorted(BROKERS, key=lambda each: each != leader):
            await scene.cluster.start_broker(broker)
            await asyncio.sleep(5)
        await scene.is_whole()

    play(story, **ONLY_SEALS)
