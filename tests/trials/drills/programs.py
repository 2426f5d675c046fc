"""Runs servers, applications and `streamctl` as processes of their own, from the checkout under test."""

import multiprocessing
import os
import runpy
import signal
import sys
import threading
import time
from contextlib import suppress
from importlib import import_module

STREAMCTL = "streamctl.entry:main"
PATIENCE_S = 120
"""How long anything may take before the drill calls it stuck."""

_FORKS = multiprocessing.get_context("forkserver")
_FORKS.set_forkserver_preload(["tests.trials.drills.preloaded"])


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
        (home / "logs").mkdir()

    def start(self, name, entry, words, variables=None):
        """`entry` is a module or module:function. A PYTHONPATH in `variables` selects another release."""
        home = str(self._home)
        foreign = ("STREAMKEEP_", "STREAMCTL_", "XDG_")
        environment = {key: value for key, value in os.environ.items() if not key.startswith(foreign)}
        environment.pop("PYTHONPATH", None)
        environment |= {"HOME": home, "NO_COLOR": "1", "COLUMNS": "10000", **(variables or {})}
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
        for each in self._files:
            each.touch()
        self._code = None
        self._process = _FORKS.Process(target=_run, args=(entry, words, home, environment, self._files))
        self._process.start()

    @property
    def out(self):
        return self._files[0].read_text()

    @property
    def err(self):
        return self._files[1].read_text()

    def wait(self, timeout_s=0.0):
        """Return the exit code, or None if it still runs."""
        if self._code is None:
            self._process.join(timeout_s)
            if self._process.exitcode is not None:
                self._code = self._process.exitcode
                self._process.close()
        return self._code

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
            with suppress(ProcessLookupError):
                os.kill(self._process.pid, number)
            if self.wait(PATIENCE_S) is None:
                raise DrillError(f"{self.name} does not end after {number.name}")


def _run(entry, words, home, environment, files):
    os.chdir(home)
    os.environ.clear()
    os.environ.update(environment)
    for descriptor, path in enumerate(files, 1):
        os.dup2(os.open(path, os.O_WRONLY | os.O_APPEND), descriptor)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if "PYTHONPATH" in environment:
        os.execv(sys.executable, [sys.executable, "-P", "-m", entry, *words])
    threading.Thread(target=_end_with_the_drill, daemon=True).start()
    module, _, function = entry.partition(":")
    sys.argv = [module, *words]
    if function:
        getattr(import_module(module), function)()
    else:
        runpy.run_module(module, run_name="__main__")


def _end_with_the_drill():
    multiprocessing.parent_process().join()
    os._exit(1)
