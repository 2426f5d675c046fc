"""Starts, identifies, signals and waits for operating system processes.

It requires Linux. It reads start times from /proc, and signals through a pidfd, which unlike a pid is never
reused for another process.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from streamkeep_local.cluster_file import ProcessRecord, ProcessState
from streamkeep_local.pidfd import open_pidfd, send_signal

_LOG_MODE = 0o644


@dataclass(frozen=True, slots=True)
class Spawned:
    """A child process that has just been started. `ready_fd` is the reading end of its stdout, on which a
    server reports that it is ready.
    """

    pid: int
    ready_fd: int


def spawn_python(arguments: Sequence[str], log: Path) -> Spawned:
    """Start this interpreter in a new session, with empty stdin and with stderr appended to `log`."""
    log.parent.mkdir(parents=True, exist_ok=True)
    reading, writing = os.pipe()
    log_flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
    try:
        pid = _spawn_detached(
            # -P keeps a file such as random.py in the working directory from shadowing a module.
            [sys.executable, "-P", *arguments],
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                (os.POSIX_SPAWN_DUP2, writing, 1),
                (os.POSIX_SPAWN_OPEN, 2, str(log), log_flags, _LOG_MODE),
            ],
            setsigmask=[],
            setsigdef=[signal.SIGINT, signal.SIGTERM, signal.SIGHUP],
        )
    except BaseException:
        os.close(reading)
        raise
    finally:
        os.close(writing)
    return Spawned(pid, reading)


def _spawn_detached(command: list[str], **options: Any) -> int:
    """Start a command in a new session, so that the terminal's Ctrl-C does not reach it.

    A Python built for an old C library, such as conda's, cannot spawn into a new session. It uses a new
    process group instead, which also keeps Ctrl-C away.
    """
    try:
        return os.posix_spawn(command[0], command, os.environ, setsid=True, **options)
    except NotImplementedError:
        return os.posix_spawn(command[0], command, os.environ, setpgroup=0, **options)


@cache
def boot_id() -> str:
    """Return the random id that the kernel assigned to this boot of the machine."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def _stat(pid: int) -> list[str] | None:
    """Return the fields of /proc/PID/stat from the third on, or None if there is no such process."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return None
    # The second field is the program's name in parentheses, and may hold spaces and parentheses itself.
    return text.rpartition(")")[2].split()


def start_ticks(pid: int) -> int | None:
    """Return when the process started, in clock ticks since boot, or None if it has exited."""
    fields = _stat(pid)
    return None if fields is None or fields[0] in "ZX" else int(fields[19])


def state_of(record: ProcessRecord) -> ProcessState:
    """Return the state of a recorded process. It is dead if another process has reused its pid."""
    if not record.pid:
        return ProcessState.STOPPED
    fields = _stat(record.pid)
    if fields is None or fields[0] in "ZX":
        return ProcessState.DEAD
    if int(fields[19]) != record.start_ticks or boot_id() != record.boot_id:
        return ProcessState.DEAD
    return ProcessState.PAUSED if fields[0] in "Tt" else ProcessState.RUNNING


class Handle:
    """A handle for signalling and awaiting one process. It is safe even if the pid is reused."""

    def __init__(self, record: ProcessRecord, pidfd: int) -> None:
        self.record = record
        self._pidfd = pidfd

    @classmethod
    def open(cls, record: ProcessRecord) -> Handle | None:
        """Return a handle to the recorded process, or None if it has exited.

        The process's start time is checked after the handle is opened, so the handle cannot refer to another
        process that reused the pid.
        """
        if not record.pid:
            return None
        try:
            pidfd = open_pidfd(record.pid)
        except ProcessLookupError:
            return None
        if state_of(record) is ProcessState.DEAD:
            os.close(pidfd)
            return None
        return cls(record, pidfd)

    def send(self, number: signal.Signals) -> None:
        """Send a signal, unless the process has exited. Raises PermissionError for another user's process."""
        try:
            send_signal(self._pidfd, number)
        except ProcessLookupError:
            return
        except PermissionError as error:
            whose = f"{self.record.name} (pid {self.record.pid})"
            raise PermissionError(error.errno, error.strerror, whose) from error

    async def ended(self) -> None:
        """Wait until the process has exited. Only one task may wait at a time."""
        loop, over = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._pidfd, over.set)
        try:
            await over.wait()
        finally:
            loop.remove_reader(self._pidfd)

    def close(self) -> None:
        os.close(self._pidfd)


def reap(pid: int) -> int | None:
    """Reap a child and return its exit status, which is the negated signal number if it was killed.

    Returns None if the process is still running or is not a child of this one.
    """
    try:
        ended, status = os.waitpid(pid, os.WNOHANG)
    except ChildProcessError:
        return None
    return os.waitstatus_to_exitcode(status) if ended else None
