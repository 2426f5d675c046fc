"""Whatever else happens to a log or its disk at any step of a pass, no last value is lost."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Awaitable, Callable
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest

from streamkeep_common.records import decode_batch
from streamkeep_proto.v1.records_pb2 import LogSegment
from tests.simulator.clock import EPOCH_MS
from tests.simulator.simulation import Simulation, run_simulation
from tests.support.broker.compacted_table import NEVER, Table, make_table
from tests.support.broker.host import Host


async def three_small_segments(host: Host) -> Table:
    """A pass will join them, and each has a key that the others lack."""
    table = make_table(await host.start(compaction_check_ms=NEVER))
    for number in range(3):
        await table.write([(b"shared", b"%d" % number), (b"own %d" % number, b"value")])
        await table.seal()
    await table.manager.checkpoint()
    return table


async def fail_at(sim: Simulation, step: int, error: int) -> bool:
    """One write or sync of a pass fails. False if the pass has fewer."""
    host = Host(sim)
    table = await three_small_segments(host)
    steps, damages = count(), []
    table.log.owner.log_damaged = damages.append

    def check(operation: str, _path: Path) -> None:
        if operation != "read" and next(steps) == step:
            raise OSError(error, "injected")

    host.disk.check = check
    await host.machine.spawn(table.manager.cleaner.clean_due())
    del host.disk.check
    assert damages == [], "a failure to write the new segment is not damage to the log"
    await table.restart(host)
    await table.check()
    await table.compact()
    await table.check()
    assert table.log.compacted.cleaned_end == table.log.log_end_offset
    return next(steps) > step


@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EIO])
def test_a_disk_that_fills_or_fails_at_any_step_of_a_swap_loses_nothing(error: int) -> None:
    step = 0
    while run_simulation(1, lambda sim, at=step: fail_at(sim, at, error)):
        step += 1
    assert step > 20


async def truncate(table: Table) -> None:
    end_offset = table.log.log_end_offset - 1
    del table.written[end_offset]
    await table.manager.truncate(table.log, end_offset)


async def delete_the_first_segment(table: Table) -> None:
    del table.written[0], table.written[1]
    table.log.delete_records(2)
    table.log.take_unneeded_segments(EPOCH_MS)


async def read(table: Table) -> None:
    """After a swap a slice may begin below the offset that was asked for."""
    log, offset, found = table.log, 0, {}
    while offset < log.log_end_offset:
        data, offset = await log.read(offset, max_bytes=1, end_offset=log.log_end_offset)
        for columns in map(decode_batch, LogSegment.FromString(data).batches):
            found.update(zip(columns.keys, columns.values, strict=True))
    assert found == table.last_values()


async def scrub(table: Table) -> None:
    await table.manager.scrubber.scrub(table.log)


async def hash_values(table: Table) -> None:
    assert (await table.manager.hash_last_values(table.log, 0, table.log.log_end_offset)).keys == 5


@pytest.mark.parametrize("meanwhile", [truncate, delete_the_first_segment, scrub, hash_values, read])
def test_other_work_on_a_log_at_any_moment_of_a_pass_loses_nothing_and_sees_no_damage(
    meanwhile: Callable[[Table], Awaitable[None]],
) -> None:
    async def scenario(sim: Simulation) -> None:
        host, damages = Host(sim), []
        table = await three_small_segments(host)
        await table.write([(b"tail", b"value")], committed=False)
        table.log.owner.log_damaged = damages.append
        cleaning = host.machine.spawn(table.manager.cleaner.clean_due())
        await asyncio.sleep(sim.rng("moment").uniform(0, 0.001))
        await host.machine.spawn(meanwhile(table))
        await cleaning
        await table.manager.checkpoint()
        await table.restart(host)
        await table.check()
        assert damages == []

    for seed in range(25):
        run_simulation(seed, scenario)


def test_a_pass_removes_nothing_after_the_topic_has_stopped_being_compacted() -> None:
    async def scenario(sim: Simulation) -> None:
        host = Host(sim)
        table = await three_small_segments(host)
        cleaning = host.machine.spawn(table.manager.cleaner.clean_due())
        while table.manager.cleaner.current is None:
            await asyncio.sleep(0)
        table.log.settings = replace(table.log.settings, cleanup_policy="delete")
        await cleaning
        assert table.log.compacted.cleaned_end == 0
        await table.manager.stop()

    run_simulation(1, scenario)
