"""A log directory that disappears under a running broker goes offline, and is never created again."""

from functools import partial

import pytest

from streamkeep_common.errors import StorageFailedError
from tests.sim.journal.accidents import VANISHINGS, contents, the_directory_vanishes
from tests.sim.simulation import run_simulation
from tests.support.broker.host import Host, acknowledge, create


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
