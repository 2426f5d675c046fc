"""Programs that run beside a trial or a benchmark of the gateway, with their output in files."""

import os
import signal
import subprocess
import sys
import time

from tests.support.ports import reserve_address
from tests.support.waiting import DEADLINE_S
from tests.trials.gateway.tools import PATH


def wait_for(condition, what, *programs, interval_s=0.1):
    """Wait until a condition is true. The programs must run meanwhile."""
    deadline_s = time.perf_counter() + DEADLINE_S
    while not condition():
        for each in programs:
            assert each.process.poll() is None, f"{each.name} has exited: {each.errors[-2_000:]}"
        assert time.perf_counter() < deadline_s, f"waited {DEADLINE_S:.0f} s for {what}"
        time.sleep(interval_s)


class Program:
    """Runs during a `with` block, and can be restarted in it."""

    def __init__(self, folder, name, *command, **variables):
        self.name = name
        self._folder, self._command = folder, command
        self._out, self._err = folder / f"{name}.out", folder / f"{name}.err"
        foreign = ("STREAMKEEP_", "STREAMCTL_", "XDG_")
        inherited = {key: value for key, value in os.environ.items() if not key.startswith(foreign)}
        self._environment = inherited | {"PATH": PATH, "HOME": str(folder)} | variables

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop(signal.SIGKILL)

    @property
    def lines(self):
        """The whole lines that it has printed since its last start."""
        return self._out.read_text().split("\n")[:-1]

    @property
    def errors(self):
        return self._err.read_text()

    def start(self):
        with self._out.open("w") as out, self._err.open("a") as err:
            streams = {"stdin": subprocess.PIPE, "stdout": out, "stderr": err, "bufsize": 0}
            self.process = subprocess.Popen(self._command, cwd=self._folder, env=self._environment, **streams)

    def stop(self, number):
        self.process.send_signal(number)
        return self.wait()

    def wait(self):
        self.process.stdin.close()
        return self.process.wait(DEADLINE_S)


class Gateway(Program):
    """`streamctl gateway`, which keeps its addresses over restarts."""

    def __init__(self, folder, name, bootstrap, *flags, python=sys.executable):
        self.http, self.grpc = reserve_address(), reserve_address()
        addresses = ("--bootstrap", bootstrap, "--listen", self.http, "--grpc-listen", self.grpc)
        super().__init__(folder, name, python, "-P", "-m", "streamctl", "gateway", *addresses, *flags)

    def wait_until_ready(self):
        wait_for(lambda: self.lines, f"{self.name} to listen", self)
