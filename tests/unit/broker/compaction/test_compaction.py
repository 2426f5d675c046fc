"""Compaction keeps the last record of each key, with its offset, and leaves no gap."""

from __future__ import annotations

from tests.simulator.simulation import Simulation
from tests.support.broker.compacted_table import Table, make_table, read_batches, read_columns
from tests.support.broker.host import Host
from tests.unit.broker.simulated import simulated


@simulated
async def test_the_last_value_of_each_key_stays_where_it_was_and_older_ones_go(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=3_600_000)
    table = make_table(manager)
    for _ in range(4):
        await table.write_much(60, keys=50)
        await table.compact()
        await table.check()
        records = sum(batch.record_count for batch in await read_batches(table.log))
        assert records < 50 + 3 * 20 + 40, "what is left is about one record a key"
    await manager.stop()


@simulated
async def test_a_deleted_key_is_shown_for_a_while_and_then_nothing_of_it_is_left(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=3_600_000)
    table = make_table(manager, delete_retention_ms=60_000)
    clock = table.manager.cleaner._clock
    await table.write([(b"gone", b"1"), (b"kept", b"1")])
    await table.write([(b"gone", None)], producer_id=2)
    await table.write([(b"other", b"1")], producer_id=2)
    await table.write([(b"other", b"2")])
    await table.compact()
    assert await keys_of(table) == [b"kept", b"gone", b"other"]
    await clock.sleep(59)
    await table.write([(b"other", b"3")])
    await table.compact()
    assert await keys_of(table) == [b"kept", b"gone", b"other"]
    await clock.sleep(2)
    await table.write([(b"other", b"4")])
    await table.compact()
    assert await keys_of(table) == [b"kept", b"other"]
    assert table.log.compacted.dropped_end == 3
    await manager.stop()


async def keys_of(table: Table) -> list[bytes | None]:
    return [key for columns in await read_columns(table.log) for key in columns.keys or []]


@simulated
async def test_a_tombstone_stays_while_it_is_the_last_record_and_the_cleaner_rests(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=3_600_000)
    table, passes = make_table(manager, delete_retention_ms=0), []
    manager.cleaner.on_pass = passes.append
    await table.write([(b"a", b"1"), (b"b", b"1"), (b"a", None), (b"b", None)])
    await table.compact(passes=5)
    assert (await keys_of(table), len(passes)) == ([b"b"], 2)
    await table.write([(b"c", bytes(1000))])
    await table.compact()
    assert await keys_of(table) == [b"c"]
    await manager.stop()


@simulated
async def test_the_last_record_stays_even_if_it_has_no_key(sim: Simulation) -> None:
    manager = await Host(sim).start(compaction_check_ms=3_600_000)
    table = make_table(manager)
    await table.write([(b"a", b"1"), (None, b"dropped")])
    await table.write([(None, b"dropped"), (None, b"last")])
    await table.compact(passes=2)
    left = [each for it in await read_columns(table.log) for each in zip(it.offsets, it.values, strict=True)]
    assert left == [(0, b"1"), (3, b"last")]
    await manager.stop()
