"""Compaction, with a crash before each thing that it does to the disk: no last value is ever lost."""

from __future__ import annotations

import asyncio
from itertools import count
from pathlib import Path

import pytest

from tests.simulator.simulation import Simulation, run_simulation
from tests.support.broker.compacted_table import make_table
from tests.support.broker.host import Host


class CrashError(Exception):
    """The machine dies here, before the next thing that it would do to its disk."""


async def crash_before(simulation: Simulation, step: int, *, power_cut: bool) -> bool:
    """Compact a log, and crash before that step of it. False if it takes fewer."""
    host = Host(simulation)
    table = make_table(await host.start(compaction_check_ms=3_600_000), segment_bytes=4096)
    await table.write_much(10, keys=12)
    await table.seal()
    await table.manager.checkpoint()
    steps, died = 0, asyncio.Event()
    check = host.disk.check

    def count_step(operation: str, path: Path) -> None:
        nonlocal steps
        if operation != "read":
            steps += 1
            if steps > step:
                died.set()
                raise CrashError
        check(operation, path)  # type: ignore[arg-type]

    host.disk.check = count_step  # type: ignore[method-assign]
    compacting = host.machine.spawn(table.manager.cleaner.clean_due())
    compacting.add_done_callback(lambda task: task.cancelled() or task.exception())
    dying = asyncio.ensure_future(died.wait())
    await asyncio.wait([compacting, dying], return_when=asyncio.FIRST_COMPLETED)
    dying.cancel()
    host.disk.check = check  # type: ignore[method-assign]
    for _ in range(2):
        await table.restart(host, power_cut=power_cut)
        await table.check()
        assert not any(name.endswith(".cleaned") for name in host.disk.list_directory(table.log.path))
        await table.write_much(3, keys=12)
        await table.compact()
        await table.check()
    return died.is_set()


@pytest.mark.parametrize("power_cut", [True, False])
def test_a_crash_at_any_step_of_compaction_loses_no_last_value(*, power_cut: bool) -> None:
    for step in count():
        try:
            if not run_simulation(1, lambda sim, at=step: crash_before(sim, at, power_cut=power_cut)):
                assert step > 20, "compaction did next to nothing"
                break
        except BaseException as failure:
            failure.add_note(f"step {step}")
            raise
