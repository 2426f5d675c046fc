"""Ordinary accidents of a log directory's volume. Each scene raises InvariantError for a silent loss."""

import asyncio

from streamkeep_broker.log.directories.identity import mark_clean
from streamkeep_common.errors import StreamkeepError
from tests.simulator.journal.damage import RECORDS, cut_power, journaled
from tests.simulator.violation import InvariantError
from tests.support.broker.host import DISK1, MIB, ONE, Host, acknowledge, append, create, until_flushed

LARGE = bytes(range(256)) * 300
"""A value that is too large for the journal."""


def expect(manager, end_offset):
    """Return the only log, which must be intact and reach this offset."""
    (log,) = manager
    if log.log_end_offset < end_offset or log.defects:
        raise InvariantError("records are kept", f"{log!r} {log.defects}, acknowledged up to {end_offset}")
    return log


def contents(disk, path):
    """Return a file's bytes, a directory's contents by name, or None."""
    try:
        return {name: contents(disk, path / name) for name in disk.list_directory(path)}
    except NotADirectoryError:
        return disk.read_file(path)
    except FileNotFoundError:
        return None


def put(disk, path, found):
    if isinstance(found, bytes):
        disk.write_file(path, found)
        return
    disk.make_directories(path)
    for name, each in found.items():
        put(disk, path / name, each)


def move(disk, path):
    disk.rename(path, path.with_name("moved"))


def remove(disk, path):
    disk.remove_tree(path)


def empty(disk, path):
    for name, found in contents(disk, path).items():
        (disk.remove_file if isinstance(found, bytes) else disk.remove_tree)(path / name)


def unmount(disk, path):
    disk.unmount(path)


def mount_a_snapshot(disk, path):
    found = contents(disk, path)
    disk.unmount(path)
    put(disk, path, found)


def lose_the_identity(disk, path):
    disk.remove_file(path / "identity")


VANISHINGS = (move, remove, empty, unmount, mount_a_snapshot, lose_the_identity)


async def the_directory_vanishes(simulation, vanish):
    host, manager, log = await journaled(simulation, checkpoint_ms="10m")
    vanish(host.disk, ONE)
    await asyncio.sleep(2)
    try:
        await acknowledge(manager, log, b"x")
    except StreamkeepError:
        return
    raise InvariantError("records are kept", "one was acknowledged in a directory that is gone")


async def the_volume_is_mounted_late(simulation, running_s=0):
    """The broker starts on the bare mount point, and is restarted once the volume is there."""
    host, _, log = await journaled(simulation)
    cut_power(host, log)
    volume = host.disk.unmount(DISK1)
    manager = await host.start()
    host.disk.mount(DISK1, volume)
    untouched = contents(host.disk, ONE)
    await asyncio.sleep(running_s)
    await manager.stop()
    if contents(host.disk, ONE) != untouched:
        raise InvariantError("only a locked directory is written", "the first process changed the volume")
    host.die()
    expect(await host.start(), RECORDS)


async def a_false_marker_is_left(simulation):
    """Release 0.2.0 left one after a late mount."""
    host, _, log = await journaled(simulation)
    cut_power(host, log)
    mark_clean(host.disk, ONE)
    expect(await host.start(), RECORDS)


async def a_flush_fails_before_a_restart(simulation, value=LARGE, **topic):
    """The restarted broker acknowledges whatever it finds in the log, as it does for a producer's retry."""
    host = Host(simulation)
    manager = await host.start()
    log = create(manager, **topic)
    await acknowledge(manager, log, LARGE)
    host.disk.fail("sync", under=ONE)
    append(manager, log, value)
    await asyncio.sleep(0.1)
    assert manager.directories[0].is_offline
    host.disk.heal()
    await manager.stop()
    host.die()
    manager = await host.start()
    log = expect(manager, 1)
    await acknowledge(manager, log, LARGE)
    host.die(power_cut=True)
    expect(await host.start(), log.log_end_offset)
    return manager


async def a_sync_follows_the_last_entry(simulation):
    host, manager, log = await journaled(simulation)
    await acknowledge(manager, log, LARGE)
    host.die(power_cut=True)
    expect(await host.start(), RECORDS + 1)


async def fill_a_disk_that_copies_on_write(simulation):
    """Leave room for one more small record in the segment, but none for its entry."""
    host, manager, log = await journaled(simulation)
    host.disk.copies_on_write = True
    host.disk.set_capacity(host.disk.used(DISK1) + 1_000, mount=DISK1)
    return host, manager, log


async def the_journal_finds_no_room(simulation):
    """It is the entry of another log that finds none, so only the retirement syncs the first."""
    host, manager, log = await fill_a_disk_that_copies_on_write(simulation)
    other = create(manager, 1)
    host.disk.set_capacity(host.disk.used(DISK1) + 2_000, mount=DISK1)
    for _ in range(2):
        await until_flushed(other, append(manager, other, b"x"))
    await asyncio.sleep(0.1)
    assert not manager.directories[0].is_offline and not host.disk.exists(ONE / "journal")
    host.machine.kill()
    host.disk.power_cut()
    host.disk.set_capacity(64 * MIB, mount=DISK1)
    expect([(await host.start()).get(*log.key)], RECORDS)
