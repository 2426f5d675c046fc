"""Runs servers, applications and `streamctl` as processes of their own, from the checkout under test."""

import os
import signal
import time

from tests.support.processes.fork_server import ROOT, ForkServer
from tests.trials.drills.preloaded import MODULES

STREAMCTL = "streamctl.entry:main"
PATIENCE_S = 120
"""How long anything may take before the drill calls it stuck."""

_FORKS = ForkServer(MODULES)


class DrillError(Exception):
    """The shop is not as it should be, and the walk cannot go on."""


def wait_for(condition, what, interval_s=0.1, patience_s=PATIENCE_S):
    """Return the first true result of `condition`."""
    deadline_s = time.perf_counter() + patience_s
    while not (result := condition()):
        if time.perf_counter() > deadline_s:
            raise DrillError(f"waited {patience_s} s for {what}")
        time.sleep(interval_s)
    return result


def now_ms():
    return time.time_ns() // 1_000_000


class Programs:
    """Starts the programs of one walk in its directory, and kills those that are left in the end."""

    def __init__(self, home):
        self._home = home
        self._started = []
        self.release = {}
        """The variables that select the last release, as long as a program has not been upgraded."""
        self.upgraded = ()
        """How the names of the upgraded programs begin."""
        (home / "logs").mkdir()

    def is_released(self, name):
        return bool(self.release) and not name.startswith(self.upgraded)

    def start(self, name, entry, words, variables=None):
        """`entry` is a module or module:function."""
        home = str(self._home)
        foreign = ("STREAMKEEP_", "STREAMCTL_", "XDG_")
        environment = {key: value for key, value in os.environ.items() if not key.startswith(foreign)}
        environment.pop("PYTHONPATH", None)
        environment |= {"HOME": home, "NO_COLOR": "1", "COLUMNS": "10000", **(variables or {})}
        if self.is_released(name):
            environment["PYTHONPATH"] = os.pathsep.join([self.release["PYTHONPATH"], str(ROOT)])
        log = self._home / "logs" / f"{len(self._started):03}-{name}"
        self._started.append(Program(log, entry, [str(each) for each in words], home, environment))
        return self._started[-1]

    def kill_all(self):
        for each in self._started:
            each.stop(signal.SIGKILL)


class Program:
    def __init__(self, log, entry, words, home, environment):
        self.name = log.name
        self._files = [log.with_name(f"{log.name}.{each}") for each in ("out", "err")]
        with self._files[0].open("ab") as out, self._files[1].open("ab") as err:
            self._process = _FORKS.start(
                entry, words, cwd=home, environment=environment, stdout=out.fileno(), stderr=err.fileno()
            )

    @property
    def out(self):
        return self._files[0].read_text()

    @property
    def err(self):
        return self._files[1].read_text()

    def wait(self, timeout_s=0.0):
        """Return the exit code, or None if it still runs."""
        return self._process.wait(timeout_s)

    @property
    def is_running(self):
        return self.wait() is None

    def wait_until_ready(self):
        """Servers print a line when they listen."""
        wait_for(lambda: self.out or not self.is_running, f"{self.name} to start", 0.02)
        if not self.is_running:
            raise DrillError(f"{self.name} does not start: {self.err[-1_000:]}")

    def stop(self, number=signal.SIGTERM):
        if self.is_running:
            self._process.send_signal(number)
            if self.wait(PATIENCE_S) is None:
                raise DrillError(f"{self.name} does not end after {number.name}")
