"""Late mounts, failed flushes and full disks that copy on write lose nothing, and the disk comes back."""

import asyncio
import errno
from functools import partial
from pathlib import Path

import pytest

from streamkeep import Admin, Producer, StreamkeepError
from tests.simulator.clock import EPOCH_MS
from tests.simulator.journal import accidents
from tests.simulator.journal.accidents import (
    LARGE,
    expect,
    fill_a_disk_that_copies_on_write,
    lose_the_identity,
)
from tests.simulator.journal.damage import JOURNAL, RECORDS
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import DATA, WholeCluster
from tests.support.broker.host import (
    DISK1,
    MIB,
    TOPIC_ID,
    Host,
    acknowledge,
    append,
    batch_of,
    create,
    until_flushed,
)
from tests.unit.broker.simulated import simulated

SCENES = {
    "a late mount and an immediate restart": accidents.the_volume_is_mounted_late,
    "a late mount and a later restart": partial(accidents.the_volume_is_mounted_late, running_s=11),
    "a false marker": accidents.a_false_marker_is_left,
    "a failed sync": accidents.a_flush_fails_before_a_restart,
    "a failed entry": partial(accidents.a_flush_fails_before_a_restart, value=b"small"),
    "a failed sync at a roll": partial(accidents.a_flush_fails_before_a_restart, segment_bytes=100_000),
    "a sync after the last entry": accidents.a_sync_follows_the_last_entry,
    "no room for an entry": accidents.the_journal_finds_no_room,
}


@pytest.mark.parametrize("scene", SCENES)
def test_no_acknowledged_record_is_lost_and_no_log_is_damaged(scene):
    for seed in range(5):
        run_simulation(seed, SCENES[scene])


@pytest.mark.parametrize("segment_bytes", [100_000, MIB])
def test_a_truncation_does_not_trust_the_cache_after_its_sync_has_found_no_room(segment_bytes):
    async def story(sim):
        host = Host(sim)
        manager = await host.start(checkpoint_ms="10m")
        log = create(manager, segment_bytes=segment_bytes)
        await acknowledge(manager, log, LARGE)
        for batch in (batch_of(LARGE, sequence=each) for each in (1, 2)):
            manager.append(log, batch, batch.records, leader_epoch=1, now_ms=EPOCH_MS)
        host.disk.fail("sync", error=errno.ENOSPC, under=log.path)  # as a thin volume does
        truncating = asyncio.ensure_future(manager.truncate(log, 2))
        await asyncio.sleep(0.5)
        host.disk.heal()
        await truncating
        await asyncio.sleep(2)
        await acknowledge(manager, log, LARGE)
        host.die(power_cut=True)
        expect(await host.start(), log.log_end_offset)

    run_simulation(1, story)


async def take_a_record(manager, log):
    await until_flushed(log, append(manager, log, b"x"))


async def checkpoint(manager, _log):
    await manager.checkpoint()


async def delete_the_log(manager, _log):
    manager.delete(TOPIC_ID, 0)


@pytest.mark.parametrize("write", [take_a_record, checkpoint, delete_the_log])
def test_a_disk_that_is_too_full_for_its_journal_does_without_it_until_it_has_room(write):
    async def story(sim):
        host, manager, log = await fill_a_disk_that_copies_on_write(sim)
        await write(manager, log)
        await asyncio.sleep(3)
        assert not manager.directories[0].is_offline and not host.disk.exists(JOURNAL)
        assert host.disk.exists(log.path) == (write is not delete_the_log)
        host.disk.set_capacity(64 * MIB, mount=DISK1)
        await asyncio.sleep(3)
        assert not manager.directories[0].reason and manager.open_directories[0].journal is not None
        if write is not delete_the_log:
            await acknowledge(manager, log, b"y")
            host.die(power_cut=True)
            expect(await host.start(), log.log_end_offset)

    run_simulation(1, story)


@simulated
async def test_a_broker_starts_on_a_disk_that_is_too_full_to_empty_its_journal(sim):
    host, manager, _ = await fill_a_disk_that_copies_on_write(sim)
    host.disk.copies_on_write = False
    await manager.stop()
    host.die()
    host.disk.copies_on_write = True
    host.disk.set_capacity(host.disk.used(DISK1), mount=DISK1)
    expect(await host.start(), RECORDS)


@pytest.mark.parametrize("vanish", [each for each in accidents.VANISHINGS if each is not lose_the_identity])
def test_a_coordinator_whose_directory_is_gone_acknowledges_nothing_and_writes_nothing_there(vanish):
    async def story(sim):
        cluster = WholeCluster(sim, coordinators=1, brokers=0)
        await cluster.start()
        disk, path = cluster.coordinators[1].disk, Path(DATA)
        vanish(disk, path)
        before = accidents.contents(disk, path)
        async with cluster.client() as client, Admin(client) as admin:
            with pytest.raises(StreamkeepError):
                await admin.alter_topic_defaults(set={"retention_ms": "1d"})
        assert accidents.contents(disk, path) == before
        assert "mounted over" in str(cluster.failures[0])

    run_simulation(1, story)


def test_a_leader_that_finds_lost_writes_without_a_reboot_does_not_make_its_followers_lose_them():
    async def story(sim):
        cluster = WholeCluster(sim, brokers=2)
        await cluster.start()
        async with cluster.client() as client, Admin(client) as admin, Producer(client) as producer:
            settings = {"durability": "os", "min_insync_replicas": 2}
            await admin.create_topic("events", partitions=1, replication_factor=2, settings=settings)
            await asyncio.sleep(1)
            await producer.send_and_wait("events", LARGE)
            leader, follower = (await admin.describe_topic("events")).partitions[0].replicas
            host = cluster.brokers[leader]
            (log,) = (each for each in host.machine.component.logs if each.topic == "events")
            assert log.flushed_end_offset == 0
            host.disk.fail("sync", under=log.path)  # the kernel's own write-back, of which nobody hears
            with pytest.raises(OSError):
                host.disk.open(log.segments[0].path).sync()
            host.disk.heal()
            for number in (follower, leader):
                cluster.brokers[number].kill()
            await asyncio.sleep(5)
            for number in (leader, follower):
                await cluster.start_broker(number)
                await asyncio.sleep(2)
            assert (await producer.send_and_wait("events", b"x")).offset == 1

    run_simulation(1, story)


@pytest.mark.parametrize("journals", [False, True])
@pytest.mark.parametrize(
    "stops", [["clean"], ["kill"], ["clean", "clean"], ["clean", "kill"], ["kill", "clean"]]
)
def test_the_first_record_of_a_log_that_stayed_empty_through_restarts_survives_a_power_cut(stops, journals):
    async def story(sim):
        host = Host(sim)
        manager = await host.start()
        create(manager)
        for how in stops:
            if how == "clean":
                await manager.stop()
            host.die(power_cut=False)
            manager = await host.start()
        await acknowledge(manager, manager.get(TOPIC_ID, 0), b"small" if journals else LARGE)
        host.die(power_cut=True)
        expect(await host.start(), 1)

    for seed in range(8):
        run_simulation(seed, story)
