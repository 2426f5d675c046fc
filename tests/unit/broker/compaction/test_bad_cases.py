"""Compaction where something is too small, too uniform, too old or in the way."""

from __future__ import annotations

import asyncio
import errno
from dataclasses import replace
from unittest.mock import patch

import pytest

from streamkeep_broker.log.compaction import latest_offsets
from streamkeep_broker.log.compaction.latest_offsets import LatestOffsets
from streamkeep_common.records import Codec, decode_batch
from tests.simulator.clock import EPOCH_MS
from tests.simulator.simulation import Simulation, run_simulation
from tests.support.broker.compacted_table import NEVER, make_table, read_batches, read_columns
from tests.support.broker.host import Host, batch_of, until_flushed
from tests.support.record_batches import encode_batch
from tests.unit.broker.simulated import simulated


@simulated
@patch.object(latest_offsets, "PACKED_ENTRY_BYTES", 200)  # so that few keys fill the smallest map
async def test_keys_that_do_not_fit_memory_are_done_in_several_passes(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER, compaction_map_bytes=1 << 20)
    table = make_table(manager, segment_bytes=1 << 20)
    for _ in range(3):
        for first in range(0, 12_000, 2_000):
            await table.write([(b"%d" % key, b"x") for key in range(first, first + 2_000)])
    ends = [0]
    await table.seal()
    while table.log.compacted.cleaned_end < table.log.log_end_offset:
        await manager.cleaner.clean_due()
        assert table.log.compacted.cleaned_end > ends[-1], "each pass comes further"
        ends.append(table.log.compacted.cleaned_end)
        await table.check()
    assert len(ends) > 5
    assert sum(batch.record_count for batch in await read_batches(table.log)) == 12_000
    await manager.stop()


@simulated
async def test_a_log_of_one_key_becomes_one_record_in_frames_that_cover_all_offsets(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER)
    table = make_table(manager, segment_bytes=1 << 22)
    for number in range(20):
        await table.write([(b"one", b"%d" % number)] * 10_000)
    await table.write([(b"one", b"last")], producer_id=2)
    await table.compact()
    await table.check()
    batches = await read_batches(table.log)
    assert sum(batch.record_count for batch in batches) == 1
    assert batches[-1].base_offset + batches[-1].last_offset_delta == 200_000
    assert len(batches) <= 5, "one for each 131,072 offsets, and the last one of each producer"
    await manager.stop()


@simulated
async def test_a_log_of_nothing_but_tombstones_becomes_empty_and_can_still_be_read(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER)
    table = make_table(manager, delete_retention_ms=0)
    for number in range(100):
        await table.write([(b"%d" % number, None)], producer_id=1 + number)
    table.log.producers.expire(EPOCH_MS + 10**9, 1)
    await table.compact(passes=2)
    await table.write([(b"x", b"1")])
    await table.compact()
    assert [columns.values for columns in await read_columns(table.log) if len(columns)] == [[b"1"]]
    found = await table.log.find_max_timestamp()
    assert found is not None
    assert found.offset == 100
    first = await table.log.find_timestamp(0)
    assert first is not None
    assert first.offset == 100
    await manager.stop()


@simulated
async def test_a_disk_that_fills_up_leaves_the_log_as_it_was_and_compaction_is_tried_again(
    sim: Simulation,
) -> None:
    host = Host(sim)
    manager = await host.start(compaction_check_ms=NEVER)
    table = make_table(manager)
    await table.write_much(60, keys=50)
    await table.seal()
    size = table.log.size_bytes
    for name in ("00000000000000000000.log.cleaned", "replace-segments.tmp"):
        host.disk.fail("write", under=table.log.path / name, error=errno.ENOSPC)
        await manager.cleaner.clean_due()
        host.disk.heal()
        assert table.log.size_bytes == size
        assert not any(each.endswith(".cleaned") for each in host.disk.list_directory(table.log.path))
        await table.check()
    await manager.cleaner.clean_due()
    assert table.log.size_bytes < size / 2
    await table.check()
    await manager.stop()


@simulated
async def test_a_topic_may_be_compacted_for_a_while_and_then_delete_by_age_again(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER, retention_check_ms=1000)
    table = make_table(manager)
    await table.write_much(60, keys=50)
    await table.compact()
    table.log.settings = replace(table.log.settings, cleanup_policy="delete")
    await table.write_much(60, keys=50)
    before = len(await read_batches(table.log))
    await table.compact()
    assert len(await read_batches(table.log)) == before
    await table.check()
    table.log.settings = replace(table.log.settings, cleanup_policy="compact,delete")
    await table.compact()
    await table.check()
    table.log.settings = replace(table.log.settings, retention_ms=1)
    await manager.cleaner._clock.sleep(2)
    assert table.log.log_start_offset == table.log.log_end_offset
    await manager.stop()


@simulated
async def test_records_without_a_key_from_before_a_topic_was_compacted_go(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER)
    table = make_table(manager)
    for number in range(5):
        batch = batch_of(b"old", b"older", sequence=2 * number)
        manager.append(table.log, batch, batch.records, leader_epoch=1, now_ms=EPOCH_MS)
    manager.request_flush(table.log)
    await until_flushed(table.log)
    await table.write([(b"k", b"v")], producer_id=2)
    await table.compact()
    assert [columns.values for columns in await read_columns(table.log) if len(columns)] == [[b"v"]]
    assert table.log.producers.by_id[1].batches[-1].last_sequence == 9, "its next batch is still expected"
    await manager.stop()


@simulated
async def test_headers_times_and_codecs_of_what_is_left_are_as_they_were(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER)
    table = make_table(manager)
    headers: dict[int, list[tuple[str, bytes]]] = {1: [("a", b"1"), ("a", None)]}  # type: ignore[list-item]
    await table.write([(b"x", b"1"), (b"y", b"2")], headers=headers, codec=Codec.ZSTD, time_ms=EPOCH_MS - 5)
    await table.write([(b"x", b"3")], producer_id=2, time_ms=EPOCH_MS + 5)
    await table.write([(b"z", b"4")], time_ms=EPOCH_MS)
    await table.compact()
    left = [decode_batch(batch, null_headers=True) for batch in await read_batches(table.log)]
    assert [
        (offset, time_ms, columns.headers.get(index, []))
        for columns in left
        for index, (offset, time_ms) in enumerate(zip(columns.offsets, columns.timestamps_ms, strict=True))
    ] == [(1, EPOCH_MS - 5, headers[1]), (2, EPOCH_MS + 5, []), (3, EPOCH_MS, [])]
    await manager.stop()


@simulated
async def test_what_is_not_acknowledged_does_not_supersede_anything(sim: Simulation) -> None:
    """It may be undone, and then the value before it would be gone as well."""
    manager = await Host(sim).start(compaction_check_ms=NEVER)
    table = make_table(manager)
    await table.write([(b"k", b"acknowledged")])
    await table.seal()
    batch = encode_batch(
        keys=[b"k"],
        values=[b"not yet"],
        timestamps_ms=EPOCH_MS,
        producer_id=3,
        producer_epoch=0,
        base_sequence=0,
    )
    manager.append(table.log, batch, batch.records, leader_epoch=1, now_ms=EPOCH_MS)
    manager.request_flush(table.log)
    await until_flushed(table.log)
    await table.compact(passes=2)
    values = [value for columns in await read_columns(table.log) for value in columns.values]
    assert values == [b"acknowledged", b"not yet"]
    await manager.stop()


@simulated
async def test_young_records_stay_as_long_as_the_topic_says_and_old_ones_do_not_wait_for_the_ratio(
    sim: Simulation,
) -> None:
    manager = await Host(sim).start(compaction_check_ms=NEVER)
    young = make_table(manager, 0, min_compaction_lag_ms=60_000)
    old = make_table(manager, 1, min_cleanable_ratio=1, max_compaction_lag_ms=30_000)
    for table in (young, old):
        await table.write([(b"k", b"1")] * 100)
        await table.write([(b"k", b"2")], producer_id=2)
        await table.compact()
        await table.write([(b"k", b"3")], producer_id=2)
    assert young.log.compacted.cleaned_end == 0
    cleaned_end = old.log.compacted.cleaned_end
    await manager.cleaner._clock.sleep(31)
    for _ in range(3):  # what is written is closed first
        await manager.cleaner.clean_due()
        await manager.cleaner._clock.sleep(1)
    assert young.log.compacted.cleaned_end == 0
    assert old.log.compacted.cleaned_end > cleaned_end
    await manager.cleaner._clock.sleep(60)
    await young.compact()
    assert young.log.compacted.cleaned_end > 0
    await manager.stop()


@pytest.mark.parametrize("log_start_offset", [1, 2, 3, 4])
def test_the_maximum_lag_still_applies_after_records_are_deleted(
    log_start_offset: int, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario(sim: Simulation) -> None:
        host = Host(sim)
        table = make_table(await host.start(compaction_check_ms=NEVER), max_compaction_lag_ms=30_000)
        for key in (b"a", b"b", b"c"):
            await table.write([(key, b"1"), (key, b"2")], time_ms=EPOCH_MS - 60_000)
            await table.seal()
        await table.manager.checkpoint()
        await table.restart(host)  # so that the indexes of inactive segments are not in memory
        table.log.delete_records(log_start_offset)
        for offset in range(log_start_offset):
            del table.written[offset]
        await table.manager.cleaner.clean_due()
        assert "will retry" not in caplog.text
        assert table.log.compacted.cleaned_end == 6
        await table.check()
        await table.manager.stop()

    run_simulation(1, scenario)


@pytest.mark.parametrize("key", [b"", b"short", b"x" * 32, b"x" * 33, b"x" * 5000])
def test_keys_of_any_length_are_told_apart(key: bytes) -> None:
    latest = LatestOffsets(max_bytes=1 << 20)
    latest.add_batch([key, key + b"y", None, key], [1, 2, 3, 4])
    assert latest.survivors([key, key + b"y", None, key], [1, 2, 3, 4]) == [1, 3]
    assert len(latest) == 2


@simulated
async def test_a_log_that_stays_due_is_reported_as_behind_until_it_is_compacted(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=1_000)
    table = make_table(manager, segment_bytes=1 << 20)
    async with table.log.cleaning.lock:
        await table.write([(b"key", b"x")] * 100)
        await table.seal()
        await asyncio.sleep(50)
        assert manager.cleaner.total_backlog_bytes() == 0
        await asyncio.sleep(15)
        assert manager.cleaner.total_backlog_bytes() == table.log.size_bytes
    await asyncio.sleep(2)
    assert manager.cleaner.total_backlog_bytes() == 0
    await manager.stop()
