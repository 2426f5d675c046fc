"""The calls with which a local cluster depends on the operating system. They work on Linux and macOS.

The module can be imported on Windows, where streamctl looks for a local cluster and finds none.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from streamkeep_local.activity import Usage
from streamkeep_local.cluster_file import ProcessState

if TYPE_CHECKING:
    from psutil import Process

_IANA_OUTGOING_PORTS = "49152 65535"
_TICKS_PER_S = 100


def outgoing_ports() -> str:
    """Return the range of ports that the system gives to outgoing connections, as "lowest highest"."""
    return _linux_file("/proc/sys/net/ipv4/ip_local_port_range") or _IANA_OUTGOING_PORTS


@cache
def boot_id() -> str:
    """Return the random id that Linux assigned to this boot of the machine, or "" on other systems."""
    return _linux_file("/proc/sys/kernel/random/boot_id")


def _linux_file(path: str | Path) -> str:
    try:
        return Path(path).read_text(errors="replace").strip()
    except OSError:
        return ""


def lock(descriptor: int, *, shared: bool = False) -> None:
    """Lock an open file until its last descriptor is closed, in whichever process.

    A shared lock is waited for. An exclusive one raises BlockingIOError if the file is locked.
    """
    import fcntl

    fcntl.flock(descriptor, fcntl.LOCK_SH if shared else fcntl.LOCK_EX | fcntl.LOCK_NB)


def spawn_detached(command: Sequence[str], *, stdout: int, stderr: int) -> int:
    """Start a command in a new session, so that the terminal's Ctrl-C does not reach it. Return its pid.

    A Python built for an old C library, such as conda's, cannot spawn into a new session. It uses a new
    process group instead, which also keeps Ctrl-C away.
    """
    options: dict[str, Any] = {
        "file_actions": [
            (os.POSIX_SPAWN_DUP2, stdout, 1),
            (os.POSIX_SPAWN_DUP2, stderr, 2),
            (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        ],
        "setsigmask": [],
        "setsigdef": [signal.SIGINT, signal.SIGTERM, signal.SIGHUP],
    }
    try:
        return os.posix_spawn(command[0], list(command), os.environ, setsid=True, **options)
    except NotImplementedError:
        return os.posix_spawn(command[0], list(command), os.environ, setpgroup=0, **options)


@cache
def has_process_table() -> bool:
    """Return whether processes can be inspected. That needs psutil, and on Linux a mounted /proc."""
    try:
        import psutil
    except ImportError:
        return False
    try:
        psutil.Process().create_time()
    except (OSError, psutil.Error):
        return False
    return True


def start_ticks(pid: int) -> int | None:
    """Return when a process started, in hundredths of a second, or None if there is no such process.

    Linux counts from the boot and macOS from 1970, so that neither value changes when the clock is set.
    """
    import psutil

    try:
        return _start_ticks(psutil.Process(pid))
    except psutil.Error:
        return None


def _start_ticks(process: Process) -> int:
    import psutil

    since_s = psutil.boot_time() if sys.platform == "linux" else 0
    return round((process.create_time() - since_s) * _TICKS_PER_S)


def process_state(pid: int, started_ticks: int) -> ProcessState:
    """Return the state of the process that has this pid and start time."""
    import psutil

    try:
        process = _process(pid, started_ticks)
        status = process.status()
        # Linux shows a zombie as soon as the main thread has ended, while others still hold the files.
        if (status == psutil.STATUS_ZOMBIE and process.num_threads() <= 1) or not process.is_running():
            return ProcessState.DEAD
    except psutil.Error:  # it has exited, or its pid now belongs to another user
        return ProcessState.DEAD
    is_paused = status in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP)
    return ProcessState.PAUSED if is_paused else ProcessState.RUNNING


def usage(pid: int, started_ticks: int) -> Usage | None:
    """Return what the process with this pid and start time has used, or None if there is no such process."""
    import psutil

    try:
        times = _process(pid, started_ticks).cpu_times()
    except psutil.Error:
        return None
    counters = dict(line.partition(": ")[::2] for line in _linux_file(f"/proc/{pid}/io").splitlines())
    return Usage(times.user + times.system, int(counters.get("rchar", 0)), _has_awake_thread(pid))


def _has_awake_thread(pid: int) -> bool:
    """Return whether Linux shows a thread as runnable (R) or as waiting for a disk (D)."""
    try:
        threads = list(Path(f"/proc/{pid}/task").iterdir())
    except OSError:
        return False
    return any(_linux_file(each / "stat").rpartition(") ")[2].startswith(("R", "D")) for each in threads)


@cache
def _process(pid: int, started_ticks: int) -> Process:
    """Find a process. It is kept, because on macOS psutil shifts start times once it sees the clock jump."""
    import psutil

    process = psutil.Process(pid)
    if _start_ticks(process) != started_ticks:
        raise psutil.NoSuchProcess(pid)
    return process
