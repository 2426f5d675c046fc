"""Starts, identifies, signals and waits for operating system processes.

A process is identified by its pid and start time, so that a reused pid is not mistaken for it. Where the
start time cannot be read, the lock that each server inherits on its log file shows that it is still alive.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from streamkeep_local import system
from streamkeep_local.activity import Usage
from streamkeep_local.cluster_file import EXITED_STATES, ProcessRecord, ProcessState

_FIRST_POLL_S = 0.005
_MAX_POLL_S = 0.1


@dataclass(frozen=True, slots=True)
class Spawned:
    """A child process that has just been started. `ready_fd` is the reading end of its stdout, on which a
    server reports that it is ready. `start_ticks` is 0 if its start time cannot be read.
    """

    pid: int
    start_ticks: int
    ready_fd: int


def spawn_python(arguments: Sequence[str], log: Path) -> Spawned:
    """Start this interpreter in a new session, with empty stdin and with stderr appended to `log`."""
    log.parent.mkdir(parents=True, exist_ok=True)
    reading, writing = os.pipe()
    try:
        with log.open("ab") as file:
            system.lock(file.fileno(), shared=True)
            # -P keeps a file such as random.py in the working directory from shadowing a module.
            command = [sys.executable, "-P", *arguments]
            pid = system.spawn_detached(command, stdout=writing, stderr=file.fileno())
    except BaseException:
        os.close(reading)
        raise
    finally:
        os.close(writing)
    return Spawned(pid, (system.has_process_table() and system.start_ticks(pid)) or 0, reading)


def state_of(record: ProcessRecord) -> ProcessState:
    """Return the state of a recorded process. It is dead if another process has reused its pid."""
    if not record.pid:
        return ProcessState.STOPPED
    if record.boot_id and system.boot_id() not in ("", record.boot_id):
        return ProcessState.DEAD
    if record.start_ticks and system.has_process_table():
        return system.process_state(record.pid, record.start_ticks)
    return ProcessState.RUNNING if _holds_log(record) else ProcessState.DEAD


def _holds_log(record: ProcessRecord) -> bool:
    try:
        os.kill(record.pid, 0)
        with Path(record.log).open("rb") as file:
            system.lock(file.fileno())
    except BlockingIOError:
        return True
    except (ProcessLookupError, PermissionError, FileNotFoundError):
        return False
    return False


def usage_of(record: ProcessRecord) -> Usage | None:
    """Return what a process has used so far, or None if it has exited or cannot be inspected."""
    return system.usage(record.pid, record.start_ticks) if record.start_ticks else None


def is_alive(record: ProcessRecord) -> bool:
    return state_of(record) not in EXITED_STATES


def send_signal(record: ProcessRecord, number: signal.Signals) -> None:
    """Send a signal, unless the process has exited. Raises PermissionError for another user's process."""
    try:
        if is_alive(record):
            os.kill(record.pid, number)
    except ProcessLookupError:
        return
    except PermissionError as error:
        raise PermissionError(error.errno, error.strerror, f"{record.name} (pid {record.pid})") from error


async def ended(record: ProcessRecord) -> int | None:
    """Wait until the process has exited, and return its exit status as `reap` does."""
    wait_s = _FIRST_POLL_S
    while is_alive(record):
        await asyncio.sleep(wait_s)
        wait_s = min(1.2 * wait_s, _MAX_POLL_S)
    return reap(record.pid) if record.pid else None


def reap(pid: int) -> int | None:
    """Reap a child and return its exit status, which is the negated signal number if it was killed.

    Returns None if the process is still running or is not a child of this one.
    """
    try:
        exited, status = os.waitpid(pid, os.WNOHANG)
    except ChildProcessError:
        return None
    return os.waitstatus_to_exitcode(status) if exited else None
