"""Kills a program's child processes, with all that they have started, when the program dies.

A killed program can do nothing, and a busy child may never notice, so this is the job of a small process of
its own. That process runs this file, which therefore imports only the standard library.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
import threading
from contextlib import suppress

_POLL_S = 0.1


def kill_group(pid: int) -> None:
    """Kill the process group that a child leads, if it still exists."""
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, signal.SIGKILL)


class Reaper:
    """The children that must not outlive this process. Each is killed with its group. Thread-safe."""

    def __init__(self) -> None:
        self._pids: set[int] = set()
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = self._start()

    def add(self, pid: int) -> None:
        with self._lock:
            self._pids.add(pid)
            self._tell([pid])

    def discard(self, pid: int) -> None:
        with self._lock:
            self._pids.discard(pid)
            self._tell([-pid])

    def close(self) -> None:
        """End the watch. The caller must have ended the children."""
        with self._lock:
            if self._process is not None:
                with self._process:
                    self._process.kill()
                self._process = None

    def _start(self) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-I", "-S", __file__, str(os.getpid())]
        return subprocess.Popen(  # noqa: S603 - this interpreter and this file
            command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0, start_new_session=True
        )

    def _tell(self, changes: list[int]) -> None:
        if self._process is not None and self._process.poll() is not None:  # Somebody has killed it.
            with self._process:
                self._process, changes = self._start(), list(self._pids)
        if self._process is not None and self._process.stdin is not None:
            with suppress(BrokenPipeError):  # The next change starts another.
                self._process.stdin.write(b"".join(b"%d\n" % each for each in changes))


def _watch(parent_pid: int) -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    pids: set[int] = set()
    rest = b""
    while True:
        if select.select([0], [], [], _POLL_S)[0]:
            if not (data := os.read(0, 65_536)):
                break
            *lines, rest = (rest + data).split(b"\n")
            for change in map(int, lines):
                (pids.add if change > 0 else pids.discard)(abs(change))
        elif os.getppid() != parent_pid:  # A forked copy of the parent keeps the pipe open.
            break
    for pid in pids:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal.SIGKILL)  # A child that is still starting leads no group yet.
        kill_group(pid)


if __name__ == "__main__":
    _watch(int(sys.argv[1]))
