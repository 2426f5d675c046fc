"""Compaction keeps the tombstones that a group in `retain_for` has not read."""

import asyncio

from streamkeep_broker.log.retention import UNKNOWN_PROGRESS, GroupProgress
from streamkeep_common.records.frame import TOMBSTONES_DROPPED
from tests.support.broker.compacted_table import NEVER, make_table, read_batches, read_columns
from tests.support.broker.host import Host
from tests.unit.broker.simulated import simulated


async def table_of(host):
    manager = await host.start(compaction_check_ms=NEVER)
    return make_table(manager, retain_for="g", delete_retention_ms=0)


def finish(table, offset):
    table.log.progress = GroupProgress({"g": offset}, lambda: True)


async def tombstones(table):
    batches = await read_columns(table.log)
    return {at for it in batches for at, value in zip(it.offsets, it.values, strict=True) if value is None}


@simulated
async def test_a_group_finds_every_deletion_and_no_sign_of_a_lost_one_wherever_it_stops(sim):
    table, offset = await table_of(Host(sim)), 0
    for _ in range(30):
        await table.write_much(3, keys=60, records=8)
        finish(table, offset := table.rng.randint(offset, table.log.log_end_offset))
        if table.rng.random() < 0.3:
            table.log.progress = UNKNOWN_PROGRESS
        await table.compact(2)
        latest = {key: (at, value) for at, (key, value) in sorted(table.written.items())}
        assert await tombstones(table) >= {at for at, it in latest.values() if it is None and at >= offset}
        flagged = [it for it in await read_batches(table.log) if it.leader_flags & TOMBSTONES_DROPPED]
        assert all(it.base_offset + it.last_offset_delta < offset for it in flagged)
    assert flagged
    await table.check()
    await table.manager.stop()


@simulated
async def test_a_log_is_not_rewritten_again_until_the_group_moves(sim):
    table, passes = await table_of(Host(sim)), []
    for record in ((b"a", None), (b"b", None), (b"c", b"last")):
        await table.write([record])
    finish(table, 1)
    await table.compact(2)
    table.manager.cleaner.on_pass = passes.append
    await table.compact(3)
    assert await tombstones(table) == {1} and not passes
    finish(table, 3)
    await table.compact()
    assert not await tombstones(table)
    await table.manager.stop()


@simulated
async def test_a_pass_drops_no_tombstone_if_the_group_is_reset_meanwhile(sim):
    table = await table_of(host := Host(sim))
    await table.write([(b"a", None), (b"b", b"last")])
    await table.compact()
    finish(table, 2)
    cleaning = host.machine.spawn(table.manager.cleaner.clean_due())
    while table.manager.cleaner.current is None:
        await asyncio.sleep(0)
    finish(table, 0)
    await cleaning
    assert await tombstones(table) == {0}
    await table.manager.stop()
