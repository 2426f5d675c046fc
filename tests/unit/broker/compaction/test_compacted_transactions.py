"""Compaction beside committed, aborted and open transactions."""

import asyncio
import random
from unittest.mock import patch

import pytest

from streamkeep_common.records import CONTROL, TRANSACTIONAL
from streamkeep_common.records.compacted import Stamp, compacted_frame
from tests.simulator.clock import EPOCH_MS
from tests.simulator.simulation import run_simulation
from tests.support.broker.compacted_table import NEVER, make_table, read_batches
from tests.support.broker.host import Host, until_flushed
from tests.unit.broker.log.transactional import PLAIN_PRODUCER, History, read_committed
from tests.unit.broker.simulated import simulated


async def start(sim, seed=0):
    host = Host(sim)
    table = make_table(
        await host.start(compaction_check_ms=NEVER), segment_bytes=4096, delete_retention_ms=5_000
    )
    return host, table, History(random.Random(seed))


async def write(table, *batches):
    for batch in batches:
        table.manager.append(table.log, batch, batch.records, leader_epoch=1, now_ms=EPOCH_MS)
    table.manager.request_flush(table.log)
    await until_flushed(table.log)
    table.log.advance_high_watermark(table.log.log_end_offset)


async def write_frames(table, frames):
    log = table.log
    table.manager.append_frames(log, frames, previous_end_offset=log.log_end_offset, leader_epoch=2)
    await write(table)


async def new_replica(table, partition):
    """Copy the log into another, with a segment for each batch."""
    replica = make_table(table.manager, partition, delete_retention_ms=5_000)
    while (offset := replica.log.log_end_offset) < table.log.log_end_offset:
        frames, _ = await table.log.read(offset, max_bytes=1, end_offset=table.log.log_end_offset)
        await write_frames(replica, frames)
        await replica.seal()
    return replica


async def after_retention(table):
    for _ in range(3):
        await table.compact()
        await asyncio.sleep(6)
    return await read_committed(table.log)


async def check(log, history):
    end, committed = history.stable(log.high_watermark)
    found = await read_committed(log)
    assert log.last_stable_offset == end
    assert found.items() <= committed.items()
    assert {key: at for at, key in found.items()} == {key: at for at, key in committed.items()}


@pytest.mark.parametrize("seed", range(8))
def test_the_last_committed_values_survive_passes_crashes_and_lost_side_files(seed):
    async def story(sim):
        host, table, history = await start(sim, seed)
        rng = random.Random(seed)
        for uptime_s in (2, 6) * 4:  # Markers expire only after a run as long as their retention.
            for _ in range(3):
                await write(table, *(history.any_batch(EPOCH_MS) for _ in range(8)))
            stable = table.log.last_stable_offset
            before = await table.manager.hash_last_values(table.log, 0, stable)
            await asyncio.sleep(uptime_s)
            await table.compact()
            await check(table.log, history)
            assert await table.manager.hash_last_values(table.log, 0, stable) == before
            await table.manager.checkpoint()
            for name in host.disk.list_directory(table.log.path):
                if name.endswith((".snapshot", "leader-epochs")) and rng.random() < 0.4:
                    host.disk.remove_file(table.log.path / name)
            await table.restart(host)
            await check(table.log, history)
        assert table.log.compacted.dropped_end

    run_simulation(seed, story)


@simulated
async def test_aborted_records_go_at_once_and_markers_when_old_and_copied(sim):
    async def flags():
        await table.compact()
        return [batch.attributes for batch in await read_batches(table.log) if batch.attributes]

    _, table, history = await start(sim)
    for commit in (True, False):
        await write(table, history.record(1, b"k", EPOCH_MS), history.marker(1, EPOCH_MS, commit=commit))
    assert [each & CONTROL for each in await flags()] == [CONTROL] * 2
    assert not table.log.transactions.aborted
    table.log.owner.copied_up_to = lambda: 1
    await asyncio.sleep(6)
    await write(table, history.marker(2, EPOCH_MS, commit=False))
    assert len(await flags()) == 3
    table.log.owner.copied_up_to = lambda: None
    await asyncio.sleep(6)
    await write(table, history.record(1, b"k", EPOCH_MS))
    assert await flags() == [TRANSACTIONAL]
    assert await read_committed(table.log) == {0: b"k"}
    assert table.log.compacted.dropped_end == 5


@pytest.mark.parametrize("ending", ["marker", "aborted", "open"])
def test_the_last_tombstone_that_consumers_get_stays_whatever_follows_it(ending):
    async def story(sim):
        _, table, history = await start(sim)
        await write(table, *(history.record(1, key, EPOCH_MS, None) for key in (b"a", b"b")))
        await write(table, history.marker(1, EPOCH_MS, commit=True))
        if ending == "open":
            await table.seal()
        if ending != "marker":
            await write(table, history.record(2, b"c", EPOCH_MS))
        if ending == "aborted":
            await write(table, history.marker(2, EPOCH_MS, commit=False))
        assert await after_retention(table) == {1: b"b"}
        assert await after_retention(await new_replica(table, 1)) == {1: b"b"}
        await write(table, history.marker(2, EPOCH_MS, commit=False))
        assert await after_retention(table) == {1: b"b"}
        await write(table, *(history.record(3, b"d", EPOCH_MS), history.marker(3, EPOCH_MS, commit=True)))
        assert list((await after_retention(table)).values()) == [b"d"]

    run_simulation(0, story)


@simulated
async def test_the_last_tombstone_stays_before_offsets_that_a_mirror_skipped(sim):
    _, table, history = await start(sim)
    await write(table, *(history.record(PLAIN_PRODUCER, key, EPOCH_MS, None) for key in (b"a", b"b")))
    await write_frames(table, compacted_frame(2, 1_000, Stamp(2, EPOCH_MS)))
    assert await after_retention(table) == {1: b"b"}


@pytest.mark.parametrize("seed", range(4))
def test_every_replica_keeps_the_last_committed_tombstone_of_any_history(seed):
    async def story(sim):
        _, table, history = await start(sim, seed)
        for partition in range(1, 9):
            for _ in range(4):
                await write(table, history.any_batch(EPOCH_MS, value=None))
                await table.seal()
            last = dict(list(history.stable(table.log.high_watermark)[1].items())[-1:])
            assert (await after_retention(table)).items() >= last.items()
            assert (await after_retention(await new_replica(table, partition))).items() >= last.items()

    run_simulation(seed, story)


@simulated
async def test_a_read_that_a_pass_overtakes_shows_nothing_aborted(sim):
    _, table, history = await start(sim)
    await write(table, history.record(1, b"k", EPOCH_MS), history.marker(1, EPOCH_MS, commit=False))
    read = type(table.log).read

    async def slow_read(log, offset, **limits):
        piece = await read(log, offset, **limits)
        await table.compact()
        return piece

    with patch.object(type(table.log), "read", slow_read):
        assert await read_committed(table.log) == {}
    assert table.log.compacted.cleaned_end == 2
