"""Sequences, tombstones, large batches and the extent, through passes, copies and crashes."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from streamkeep_broker.log.background.due import group_segments
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_common.errors import DuplicateSequenceError
from streamkeep_common.limits import MAX_BATCH_BYTES, MIB
from streamkeep_common.settings import TopicSettings
from tests.simulator.simulation import Simulation
from tests.support.broker.compacted_table import NEVER, Table, make_table, read_batches
from tests.support.broker.host import Host, until_flushed
from tests.unit.broker.simulated import simulated


async def copy(leader: PartitionLog, follower: PartitionLog) -> None:
    """Everything that is committed; it is not flushed."""
    while (offset := follower.log_end_offset) < leader.high_watermark:
        data, _ = await leader.read(offset, max_bytes=MIB, end_offset=leader.high_watermark)
        follower.append_frames(data, previous_end_offset=offset, leader_epoch=1)


async def records_left(table: Table) -> int:
    return sum(batch.record_count for batch in await read_batches(table.log))


@simulated
async def test_a_copy_knows_every_committed_batch_of_a_producer_as_a_duplicate(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER)
    table, follower = make_table(manager, segment_bytes=4096), make_table(manager, 1).log
    await table.write([(b"large", bytes(5000))])
    await copy(table.log, follower)
    for _ in range(3):
        await table.write([(b"k", b"v")])
    await table.seal()
    await table.write([(b"k", b"may be truncated")], committed=False)
    await manager.cleaner.clean_due()
    await copy(table.log, follower)
    assert follower.producers.check(1, 0, 3, 1).base_offset == 3
    for sequence in (1, 2):
        with pytest.raises(DuplicateSequenceError):
            follower.producers.check(1, 0, sequence, 1)
    assert follower.producers.check(1, 0, 4, 1) is None
    await manager.stop()


@simulated
async def test_tombstones_leave_an_idle_log_also_after_a_restart_and_then_the_cleaner_rests(
    sim: Simulation,
) -> None:
    host = Host(sim)
    table = make_table(await host.start(compaction_check_ms=NEVER), delete_retention_ms=10_000)
    await table.write([(b"k", b"v"), (b"k", None), (b"last", b"v")])
    await table.compact()
    await table.restart(host)
    passes, left = [], []
    table.manager.cleaner.on_pass = passes.append
    for _ in range(5):
        await table.compact()
        left.append(await records_left(table))
        await asyncio.sleep(6)
    assert (left, len(passes)) == ([2, 2, 1, 1, 1], 1)
    await table.manager.stop()


@simulated
async def test_a_clock_that_jumps_ahead_drops_no_tombstone(sim: Simulation) -> None:
    host = Host(sim)
    table = make_table(await host.start(compaction_check_ms=NEVER))
    for key in (b"a", b"b", b"c"):
        await table.write([(key, None)])
        await table.compact()
        host.machine.clock.jump(10**9)
    assert await records_left(table) == 3
    await table.manager.stop()


@simulated
async def test_a_copy_knows_of_dropped_tombstones_after_a_crash_or_damage(sim: Simulation) -> None:
    host = Host(sim)
    manager = await host.start(compaction_check_ms=NEVER)
    table, follower = make_table(manager, delete_retention_ms=0), make_table(manager, 1)
    await table.write([(b"k", None)])
    for _ in range(2):
        await table.write([(b"other", b"v")])
        await table.compact()
    await table.write([(b"other", b"v")])
    dropped_end = table.log.compacted.dropped_end
    assert dropped_end
    await copy(table.log, follower.log)
    for _ in range(2):
        await follower.restart(host)
        assert follower.log.compacted == (0, dropped_end, 3)
        host.disk.write_file(follower.log.path / "compaction", b"torn")
    await follower.manager.stop()


@simulated
async def test_a_copied_tombstone_stays_for_readers_of_the_value_that_the_copy_still_had(
    sim: Simulation,
) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER)
    table, follower = (
        make_table(manager, number, segment_bytes=4096, delete_retention_ms=1000) for number in (0, 1)
    )
    await table.write([(b"k", bytes(5000))])
    await copy(table.log, follower.log)
    await table.write([(b"k", None)])
    await table.write([(b"other", b"v")])
    await table.compact()
    await copy(table.log, follower.log)
    manager.request_flush(follower.log)
    await until_flushed(follower.log)
    follower.log.advance_high_watermark(3)
    await asyncio.sleep(2)
    await follower.compact()
    assert await records_left(follower) == 2
    await manager.stop()


@simulated
async def test_after_a_crash_the_high_watermark_is_not_below_what_was_compacted(sim: Simulation) -> None:
    host = Host(sim)
    table = make_table(await host.start(compaction_check_ms=NEVER))
    await table.write([(b"k", b"1")])
    await table.manager.checkpoint()
    await table.write([(b"k", b"2")])
    await table.compact()
    host.die()
    manager = await host.start()
    assert [log.high_watermark for log in manager] == [2]
    await manager.stop()


@simulated
async def test_batches_of_large_headers_are_not_joined_into_large_frames(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER)
    table = make_table(manager, segment_bytes=16 * MIB)
    for number in range(200):
        await table.write([(b"%d" % number, b"v")], headers={0: [("h", bytes(50_000))]})
    await table.compact()
    await table.check()
    assert table.log.compacted.cleaned_end == 200
    assert max(len(batch.records) for batch in await read_batches(table.log)) < MIB
    await manager.stop()


@simulated
async def test_a_batch_without_room_for_offset_deltas_is_split_and_keeps_no_deleted_key(
    sim: Simulation,
) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER)
    table = make_table(manager, segment_bytes=16 * MIB, delete_retention_ms=0)
    small = [(b"%04d" % number, b"") for number in range(2000)]
    await table.write([*small, (b"large", bytes(MAX_BATCH_BYTES - 16_200))])
    await table.write([(b"0000", None), (b"0001", b"last")], producer_id=2)
    await table.compact(passes=2)
    await table.check()
    assert await records_left(table) == 2000
    first, second, _ = await read_batches(table.log)
    assert (first.base_sequence, second.base_sequence) == (0, second.base_offset)
    await manager.stop()


@simulated
async def test_old_records_expire_although_their_log_is_compacted_all_the_time(sim: Simulation) -> None:
    host = Host(sim)
    manager = await host.start(compaction_check_ms=NEVER, retention_check_ms=1000)
    table = make_table(manager, cleanup_policy="compact,delete", retention_ms=5000)
    for number in range(30):
        await table.write([(b"%d" % max(number, 8), b"v")], time_ms=host.machine.clock.now_ms())
        await table.compact()
        await asyncio.sleep(1)
    assert 18 <= table.log.log_start_offset <= 26
    await manager.stop()


@simulated
async def test_the_scrubber_finds_a_segment_that_has_lost_whole_frames(sim: Simulation) -> None:
    host, damages = Host(sim), []
    table = make_table(await host.start(compaction_check_ms=NEVER))
    for _ in range(3):
        await table.write([(b"k", b"v")])
        await table.seal()
    await table.manager.stop()
    host.disk.remove_file(table.log.segments[1].path)
    await table.restart(host)
    table.log.owner.log_damaged = damages.append
    await table.manager.scrubber.scrub(table.log)
    assert "ends at offset 1, not at 2" in damages[0]
    await table.manager.stop()


def test_segments_are_not_joined_beyond_the_offsets_that_an_index_holds() -> None:
    segments = [SimpleNamespace(base_offset=n << 31, next_offset=(n + 1) << 31, size=100) for n in range(2)]
    settings = TopicSettings.of({"cleanup_policy": "compact"})
    assert group_segments(segments, lambda _: 0, settings) == [slice(0, 1), slice(1, 2)]
