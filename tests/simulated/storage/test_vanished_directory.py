"""A log directory that disappears under a running broker goes offline, and is never created again."""

import asyncio
from functools import partial

import pytest

from streamkeep_common.errors import StorageFailedError
from tests.simulator.journal.accidents import VANISHINGS, contents, expect, the_directory_vanishes
from tests.simulator.journal.damage import JOURNAL, RECORDS, journaled
from tests.simulator.simulation import run_simulation
from tests.support.broker.host import Host, acknowledge, create
from tests.unit.broker.simulated import simulated


async def add_a_partition(manager, _log):
    create(manager, 1)


async def quarantine(manager, log):
    await manager.quarantine(log)


@pytest.mark.parametrize("change", [add_a_partition, quarantine])
@pytest.mark.parametrize("vanish", VANISHINGS)
def test_nothing_is_written_where_the_log_directory_was(vanish, change):
    async def story(sim):
        host = Host(sim)
        manager = await host.start()
        await acknowledge(manager, log := create(manager), b"first")
        (directory,) = manager.directories
        vanish(host.disk, directory.path)
        before = contents(host.disk, directory.path)
        with pytest.raises(StorageFailedError):
            await change(manager, log)
        assert directory.is_offline
        await manager.stop()
        assert contents(host.disk, directory.path) == before

    run_simulation(1, story)


@pytest.mark.parametrize("vanish", VANISHINGS)
def test_acknowledgements_stop_within_seconds_and_the_log_says_why(vanish, caplog):
    run_simulation(1, partial(the_directory_vanishes, vanish=vanish))
    assert caplog.text.count("log directory /disk1/logs is offline until the broker restarts: ") == 1


def replace_with_a_copy(disk, log):
    disk.write_file(log.segments[0].path, disk.read_file(log.segments[0].path))


PARTS = {
    "the partition is removed": lambda disk, log: disk.remove_tree(log.path),
    "the segment is removed": lambda disk, log: disk.remove_file(log.segments[0].path),
    "the segment is replaced": replace_with_a_copy,
    "the journal is removed": lambda disk, _log: disk.remove_file(JOURNAL),
    "the journal is replaced": lambda disk, _log: disk.write_file(JOURNAL, disk.read_file(JOURNAL)),
}


@pytest.mark.parametrize("accident", PARTS)
def test_acknowledgements_stop_within_seconds_if_only_a_file_that_takes_records_is_gone(accident):
    async def story(sim):
        host, manager, log = await journaled(sim, checkpoint_ms="10m")
        PARTS[accident](host.disk, log)
        await asyncio.sleep(1.5)
        with pytest.raises(StorageFailedError, match="was deleted, moved, replaced"):
            await acknowledge(manager, log, b"y")

    run_simulation(1, story)


@simulated
async def test_the_journal_restores_what_was_written_to_a_replaced_segment(sim):
    host, manager, log = await journaled(sim, checkpoint_ms="10m")
    replace_with_a_copy(host.disk, log)
    await acknowledge(manager, log, b"x")
    await asyncio.sleep(2)
    with pytest.raises(StorageFailedError):
        await acknowledge(manager, log, b"y")
    await manager.stop()
    expect(await host.start(), RECORDS + 1)
