"""Decides, from repeated looks at a starting process, whether it is still working on its start.

Using some CPU time proves nothing, since an idle server's timers do that too, and on a busy machine a working
process gets no more. What tells them apart is that a working process seldom sleeps. This module does no I/O.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

CPU_ALLOWANCE_S = 60.0
"""The CPU time after which a process is taken to be in an endless loop. A start needs a few seconds."""

_READ_BYTES_PER_CPU_S = 4 * 2**20  # Recovery grows with the data, so reading raises the allowance.
_WORKING_CPU_SHARE = 0.1
_LOOKS = 10


@dataclass(frozen=True, slots=True)
class Usage:
    """What a process has used since it started, and whether one of its threads is now running, or waiting for
    a CPU or a disk. Only Linux reports `read_bytes` and `is_awake`.
    """

    cpu_s: float
    read_bytes: int = 0
    is_awake: bool = False


class Activity:
    """The latest looks at one process."""

    def __init__(self) -> None:
        self._looks: deque[tuple[float, Usage]] = deque(maxlen=_LOOKS)

    def add(self, now_s: float, usage: Usage) -> None:
        self._looks.append((now_s, usage))

    @property
    def cpu_s(self) -> float:
        return self._looks[-1][1].cpu_s if self._looks else 0.0

    @property
    def is_looping(self) -> bool:
        """Whether the process has used more CPU time than a start with its data can need."""
        read_bytes = self._looks[-1][1].read_bytes if self._looks else 0
        return self.cpu_s > CPU_ALLOWANCE_S + read_bytes / _READ_BYTES_PER_CPU_S

    @property
    def is_working(self) -> bool:
        """Whether the process has lately used a good share of a CPU, or the little that it could get."""
        if not self._looks or self.is_looping:
            return False
        (first_s, first), (last_s, last) = self._looks[0], self._looks[-1]
        used_s = last.cpu_s - first.cpu_s
        is_mostly_awake = 2 * sum(usage.is_awake for _, usage in self._looks) > len(self._looks)
        return used_s > 0 and (is_mostly_awake or used_s >= _WORKING_CPU_SHARE * (last_s - first_s))
