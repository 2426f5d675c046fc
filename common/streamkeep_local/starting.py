"""Waits for launched processes to be ready, for as long as their start makes progress."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path

from streamkeep_common.progress import ProgressDeadline
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_local import processes
from streamkeep_local.activity import Activity
from streamkeep_local.cluster_file import ProcessState
from streamkeep_local.failures import LOG, StartTimeoutError
from streamkeep_local.launch import Launched, last_log_line, readiness

STALL_S = 30.0
LOOK_EVERY_S = 0.5

OnWaiting = Callable[[Sequence[str], float], None]
"""Receives, again and again, the names of the processes that are not ready and the seconds waited so far."""


def ignore_waiting(_names: Sequence[str], _waited_s: float, /) -> None:
    """The `OnWaiting` of a caller that shows nothing."""


async def until_ready(launched: Sequence[Launched], on_waiting: OnWaiting = ignore_waiting) -> None:
    """Wait until all the processes are ready. The caller stops them if this fails.

    Raises LocalClusterError as soon as one exits before it is ready. Raises StartTimeoutError if for STALL_S
    none has become ready and none of the remaining ones has been working.
    """
    clock = RealClock()
    began_s, deadline = clock.monotonic(), ProgressDeadline(STALL_S, clock)
    waiting = {asyncio.create_task(readiness(each)): (each, Activity()) for each in launched}
    try:
        while waiting:
            # The deadline may have passed while this process was suspended, so one more look follows it.
            is_last_look = deadline.has_passed
            done, _ = await asyncio.wait(waiting, timeout=LOOK_EVERY_S, return_when=asyncio.FIRST_EXCEPTION)
            for task in [each for each in waiting if each in done]:
                del waiting[task]
                task.result()
                deadline.advance()
            for each, activity in waiting.values():
                if (usage := processes.usage_of(each.record)) is not None:
                    activity.add(clock.monotonic(), usage)
                    if activity.is_working:
                        deadline.advance()
            if is_last_look and deadline.has_passed:
                raise _stalled(list(waiting.values()))
            if waiting:
                on_waiting([each.record.name for each, _ in waiting.values()], clock.monotonic() - began_s)
    finally:
        for task in waiting:
            task.cancel()
        await asyncio.gather(*waiting, return_exceptions=True)  # Only the first failure is reported.


def _stalled(waiting: Sequence[tuple[Launched, Activity]]) -> StartTimeoutError:
    """Describe the process that most likely holds up the others: one with a visible fault, or the first."""
    launched, activity = next((each for each in waiting if _fault(*each)), waiting[0])
    record = launched.record
    text = f"{record.name} did not start: it has made no progress for {STALL_S:g} s"
    if fault := _fault(launched, activity):
        text += f", and {fault}"
    if line := last_log_line(Path(record.log), launched.log_start):
        text += f" (it last logged: {line})"
    if others := [each.record.name for each, _ in waiting if each is not launched]:
        text += f"; {', '.join(others)} did not start either"
        return StartTimeoutError(f"{text}{LOG} and theirs are in {Path(record.log).parent}")
    return StartTimeoutError(f"{text}{LOG} is {record.log}")


def _fault(launched: Launched, activity: Activity) -> str:
    if processes.state_of(launched.record) is ProcessState.PAUSED:
        return "is paused by a signal or a debugger"
    return f"seems to be in a loop after {activity.cpu_s:.0f} s of CPU time" if activity.is_looping else ""
