"""A log directory that disappears under a running broker goes offline, and is never created again."""

import pytest

from streamkeep_common.errors import StorageFailedError
from tests.sim.simulation import run_simulation
from tests.support.broker.host import Host, acknowledge, create


def move(disk, path):
    disk.rename(path, path.with_name("moved"))


def remove(disk, path):
    disk.remove_tree(path)


def unmount(disk, path):
    move(disk, path)
    disk.make_directories(path)


async def add_a_partition(manager, _log):
    create(manager, 1)


async def quarantine(manager, log):
    await manager.quarantine(log)


@pytest.mark.parametrize("change", [add_a_partition, quarantine])
@pytest.mark.parametrize("vanish", [move, remove, unmount])
def test_no_log_is_created_where_the_log_directory_was(vanish, change):
    async def story(sim):
        host = Host(sim)
        manager = await host.start()
        await acknowledge(manager, log := create(manager), b"first")
        (directory,) = manager.directories
        vanish(host.disk, directory.path)
        with pytest.raises(StorageFailedError):
            await change(manager, log)
        assert directory.is_offline
        if vanish is unmount:
            assert not any(name.startswith("t-") for name in host.disk.list_directory(directory.path))
        else:
            assert not host.disk.exists(directory.path)

    run_simulation(1, story)
