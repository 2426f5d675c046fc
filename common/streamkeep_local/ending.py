"""Stops a cluster's processes: with SIGTERM first, and SIGKILL if they do not exit."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Iterable

from streamkeep_local import processes
from streamkeep_local.cluster_file import ProcessRecord
from streamkeep_local.failures import KillTimeoutError
from streamkeep_local.plan import BROKER, COORDINATOR, SERVICES

STOP_GRACE_S = 5.0
KILL_WAIT_S = 30.0  # Even a killed process needs the CPU to exit.


async def stop_processes(
    records: Iterable[ProcessRecord], announce: Callable[[ProcessRecord], None] = lambda _: None
) -> list[ProcessRecord]:
    """Stop the processes and wait for them to exit. Brokers are stopped before the coordinators, which they
    notify as they shut down.

    Processes that have not exited STOP_GRACE_S after SIGTERM are killed and returned. `announce` is called
    for each running process just before it is signalled. If one survives SIGKILL, the others are still
    stopped before KillTimeoutError is raised.
    """
    records = [record for record in records if record.pid]
    killed: list[ProcessRecord] = []
    failures: list[BaseException] = []
    for role in (*SERVICES, BROKER, COORDINATOR):
        group = [record for record in records if record.role == role]
        for record in filter(processes.is_alive, group):
            announce(record)
        outcomes = await asyncio.gather(*map(_end, group), return_exceptions=True)
        killed += [record for record, outcome in zip(group, outcomes, strict=True) if outcome is True]
        failures += [outcome for outcome in outcomes if isinstance(outcome, BaseException)]
    if failures:
        raise failures[0]
    return killed


async def _end(record: ProcessRecord) -> bool:
    """Stop one process, and return whether it had to be killed."""
    processes.send_signal(record, signal.SIGTERM)
    processes.send_signal(record, signal.SIGCONT)  # a paused process cannot handle the first signal
    try:
        async with asyncio.timeout(STOP_GRACE_S):
            await processes.ended(record)
    except TimeoutError:
        await kill_process(record)
        return True
    return False


async def kill_process(record: ProcessRecord) -> None:
    """Crash a process with SIGKILL, and wait for it to exit."""
    processes.send_signal(record, signal.SIGKILL)
    try:
        async with asyncio.timeout(KILL_WAIT_S):
            await processes.ended(record)
    except TimeoutError:
        raise KillTimeoutError(
            f"{record.name} (pid {record.pid}) has not exited {KILL_WAIT_S:g} s after SIGKILL; "
            "it may be waiting for a disk"
        ) from None
