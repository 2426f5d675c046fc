"""A compacted log beside a dict: after any writes, passes, pauses and crashes they say the same."""

from __future__ import annotations

import asyncio

from hypothesis import given
from hypothesis import strategies as st

from streamkeep_common.records import Codec
from tests.simulator.clock import EPOCH_MS
from tests.simulator.simulation import Simulation, run_simulation
from tests.support.broker.compacted_table import NEVER, Table, make_table, read_columns
from tests.support.broker.host import Host

RECORDS = st.tuples(
    st.sampled_from([b"", b"a", b"b", b"long" * 10]), st.sampled_from([None, b"", bytes(900)])
)
WRITES = st.fixed_dictionaries(
    {
        "records": st.lists(RECORDS, min_size=1, max_size=4),
        "producer_id": st.integers(1, 3),
        "codec": st.sampled_from(Codec),
        "time_ms": st.integers(EPOCH_MS - 3, EPOCH_MS),
    }
)
STEPS = st.lists(st.tuples(WRITES, st.sampled_from(["nothing", "pass", "kill", "power cut"])), max_size=10)


async def check_times_and_sequences(table: Table) -> None:
    log = table.log
    left = [
        pair
        for each in await read_columns(log)
        for pair in zip(each.offsets, each.timestamps_ms, strict=True)
    ]
    for wanted_ms in (0, *range(EPOCH_MS - 2, EPOCH_MS + 2)):
        found = await log.find_timestamp(wanted_ms)
        assert (found and found.offset) == next((at for at, time_ms in left if time_ms >= wanted_ms), None)
    found = await log.find_max_timestamp()
    assert (found and found.offset) == max(left, key=lambda pair: pair[1], default=[None])[0]
    known = {number: state.batches[-1].last_sequence + 1 for number, state in log.producers.by_id.items()}
    assert known == table.sequences


@given(STEPS, st.integers(0, 2**32))
def test_last_values_offsets_by_time_and_sequences_stay_right(
    steps: list[tuple[dict, str]], seed: int
) -> None:
    async def scenario(sim: Simulation) -> None:
        host, rng = Host(sim), sim.rng("moments")
        table = make_table(
            await host.start(compaction_check_ms=NEVER), segment_bytes=4096, delete_retention_ms=0
        )
        for write, then in steps:
            await host.machine.spawn(table.write(**write))
            if then == "pass":
                await host.machine.spawn(table.compact())
            elif then != "nothing":
                await host.machine.spawn(table.seal())
                host.machine.spawn(table.manager.cleaner.clean_due())
                await asyncio.sleep(rng.uniform(0, 0.001))
                await table.restart(host, power_cut=then == "power cut")
            await table.check()
            await check_times_and_sequences(table)
        await table.manager.stop()

    run_simulation(seed, scenario)
