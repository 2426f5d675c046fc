"""Measures the time and the peak memory of this process's descendants during an operation. Linux only."""

import asyncio
import itertools
import os
import re
import time
from collections import Counter
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import psutil

from tests.trials.memory import reset_peak

GONE = (FileNotFoundError, ProcessLookupError, psutil.NoSuchProcess)


@dataclass
class Usage:
    operation: str
    size: str
    is_administrative: bool = True
    wall_s: float = 0.0
    cpu_s: float = 0.0
    """Of all servers and commands together."""
    silence_s: float = 0.0
    """The longest time for which a command printed nothing."""
    peak_mib: Counter = field(default_factory=Counter)
    """The resident memory of the largest process of each role."""
    remark: str = ""

    @asynccontextmanager
    async def measured(self):
        for process in _descendants():
            with suppress(*GONE):
                reset_peak(process.pid)
        began_s, began_cpu_s = time.perf_counter(), _cpu_s()
        sampling = asyncio.create_task(self._keep_sampling())
        try:
            yield
        finally:
            sampling.cancel()
        self._sample()
        self.wall_s, self.cpu_s = time.perf_counter() - began_s, _cpu_s() - began_cpu_s

    async def _keep_sampling(self):
        """The kernel keeps each peak, so only the last moments of a process can be missed."""
        for samples in itertools.count():
            await asyncio.sleep(min(0.05 + samples / 50, 2))
            self._sample()

    def _sample(self):
        for process in _descendants():
            with suppress(*GONE):
                role = _role(process)
                if peak := re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text()):
                    self.peak_mib[role] = max(self.peak_mib[role], int(peak[1]) / 1024)


def _descendants():
    return psutil.Process().children(recursive=True)


def _role(process):
    line = " ".join(process.cmdline())
    if "streamkeep_broker" in line:
        return "broker" if "--data-dirs" in line else "child"
    return "coordinator" if "streamkeep_coordinator" in line else "command"


def _cpu_s():
    """A process that has ended is included in its parent's times."""
    total_s = os.times().children_user + os.times().children_system
    for process in _descendants():
        with suppress(*GONE):
            total_s += sum(process.cpu_times()[:4])
    return total_s
