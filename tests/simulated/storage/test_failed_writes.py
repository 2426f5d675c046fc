"""A write that a full disk cuts short is rolled back, and a later power cut does not make that corruption."""

import asyncio
from itertools import product

import pytest

from streamkeep_common.errors import DiskFullError
from streamkeep_common.records.frame import unpack_header
from tests.simulator.simulation import run_simulation
from tests.support.broker.host import DISK1, MIB, Host, acknowledge, append, create, read_all, until_flushed

STEPS = ("flush", "roll", "append", "kill", "stop")
SEQUENCES = [steps for length in range(4) for steps in product(STEPS, repeat=length)]


async def fail_a_push(host, manager, log, batches_written):
    """Push three batches that continue the log, of which the disk takes only a part. Returns them."""
    leader = create(manager, 1)
    for value in (b"first", *[bytes(300)] * 3):
        await acknowledge(manager, leader, value)
    await manager.checkpoint()
    frames = (await read_all(leader))[log.size_bytes :]
    room = int(batches_written * unpack_header(frames).frame_bytes)
    host.disk.set_capacity(host.disk.used(DISK1) + room, mount=DISK1)
    with pytest.raises(DiskFullError):
        manager.append_frames(log, frames, previous_end_offset=1, leader_epoch=1)
    host.disk.set_capacity(64 * MIB, mount=DISK1)
    return frames


async def take(step, host, manager, key):
    """Returns the manager that runs after the step."""
    log = manager.get(*key)
    if step == "flush":
        (directory,) = manager.open_directories
        directory.flush_unhurried()
        await directory.volume.flusher.settle()
    elif step == "roll":
        log.begin_segment()
    elif step == "append":
        while not manager.directories[0].has_room(0):
            await asyncio.sleep(0.5)
        await until_flushed(log, append(manager, log, b"short"))
    else:
        if step == "stop":
            await manager.stop()
        host.die()
        return await host.start()
    return manager


async def story(sim, batches_written, steps):
    host = Host(sim)
    manager = await host.start()
    log = create(manager)
    await acknowledge(manager, log, b"first")
    path, key = log.segments[0].path, log.key
    refused = await fail_a_push(host, manager, log, batches_written)
    for step in steps:
        manager = await take(step, host, manager, key)
    acknowledged = await read_all(manager.get(*key))
    host.machine.kill()
    host.disk.power_cut_before_truncation(path)

    manager = await host.start()
    log = manager.get(*key)
    assert not log.defects
    found = await read_all(log)
    assert len(found) == log.size_bytes
    # Like any write that was not acknowledged, whole batches of the push may survive at the end of the log.
    assert found == acknowledged if "append" in steps else (acknowledged + refused).startswith(found)
    assert found.startswith(acknowledged)


@pytest.mark.parametrize("batches_written", [0.5, 2, 2.5])
def test_a_power_cut_after_a_failed_write_leaves_an_intact_log(batches_written):
    failed = {}
    for steps in SEQUENCES:
        try:
            run_simulation(1, lambda sim, steps=steps: story(sim, batches_written, steps))
        except AssertionError as error:
            failed[steps] = error
    assert not failed
