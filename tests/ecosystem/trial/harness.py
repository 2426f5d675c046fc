"""What the programs of the ecosystem trial share: a cluster, child processes with logs, and waits."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from streamkeep.testing import Cluster
from streamkeep_common.seams.real.clock import RealClock
from tests.support.kafka.java import QUICK_START

T = TypeVar("T")

HERE = Path(__file__).parent
INSTALLED = HERE.parents[2] / ".bench" / "ecosystem"
TIMEOUT_S = 900


@dataclass(frozen=True)
class Program:
    """A third-party program. `check` runs it, and returns a summary or raises AssertionError."""

    name: str
    version: str
    install: Callable[[], None]
    check: Callable[[Trial], str]
    is_secure: bool = False


class Process:
    """A child process in a process group of its own, whose stdout and stderr go to one log file."""

    def __init__(self, command: Sequence[object], log: Path, folder: Path, env: Mapping[str, str]) -> None:
        self.log = log
        self._was_killed = False
        with log.open("wb") as output:
            self._popen = subprocess.Popen(
                [str(word) for word in command],
                cwd=folder,
                env={**os.environ, "TMPDIR": str(folder), **env},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
            )

    @property
    def pid(self) -> int:
        return self._popen.pid

    @property
    def output(self) -> str:
        return self.log.read_text(errors="replace")

    @property
    def has_exited(self) -> bool:
        return self._popen.poll() is not None

    def check(self) -> None:
        """Raise AssertionError if the process has failed by itself."""
        status = self._popen.poll()
        if status and not self._was_killed:
            raise AssertionError(f"{self.log.stem} exited with status {status}\n{self.output[-2_000:]}")

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the process and its children, if any of them still exist."""
        with suppress(ProcessLookupError):
            os.killpg(self._popen.pid, number)

    def kill(self) -> None:
        if not self._was_killed:
            self._was_killed = True
            self.send(signal.SIGKILL)
            self._popen.wait()


class Trial:
    """One program's run against a new cluster. Everything that `cleanup` holds ends with the run."""

    def __init__(self, cluster: Cluster, folder: Path, logs: Path, cleanup: ExitStack) -> None:
        self.cluster = cluster
        self.folder = folder
        self.cleanup = cleanup
        self._logs = logs
        self._processes: list[Process] = []

    @property
    def jvm(self) -> list[str]:
        """JVM options for a quick start, which also keep temporary files in the run's folder."""
        return [*QUICK_START, f"-Djava.io.tmpdir={self.folder}", "-Djava.net.preferIPv4Stack=true"]

    @property
    def server_logs(self) -> list[Path]:
        """The logs of a cluster whose directory is inside the run's folder."""
        return list(self.folder.glob("streamkeep-testing-*/logs/*.log"))

    def properties(self, name: str, values: Mapping[str, object]) -> Path:
        """Write a Java properties file, and return its path."""
        path = self.folder / f"{name}.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in values.items()))
        return path

    def start(self, name: str, command: Sequence[object], **env: str) -> Process:
        process = Process(command, self._logs / f"{name}.log", self.folder, env)
        self.cleanup.callback(process.kill)
        self._processes.append(process)
        return process

    def run(self, name: str, command: Sequence[object], **env: str) -> str:
        """Run a command until it exits successfully, and return its output."""
        return self.finish(self.start(name, command, **env))

    def finish(self, process: Process) -> str:
        """Wait until a process exits successfully, and return its output."""
        self.wait_until(f"{process.log.stem} exits", lambda: process.has_exited)
        process.check()
        return process.output

    def wait_until(
        self, what: str, condition: Callable[[], T | None], *, every_s: float = 1, within_s: float = TIMEOUT_S
    ) -> T:
        """Return the condition's first true result, or fail as soon as a child process has failed."""
        clock = RealClock()
        deadline_s = clock.monotonic() + within_s
        while not (result := condition()):
            for process in self._processes:
                process.check()
            assert clock.monotonic() < deadline_s, f"timed out after {within_s:g} s waiting until {what}"
            time.sleep(every_s)
        return result


def run_installer(*command: object, folder: Path = HERE, **env: str) -> None:
    """Run a package manager or a compiler, which prints its own errors."""
    subprocess.run([str(word) for word in command], cwd=folder, env={**os.environ, **env}, check=True)
