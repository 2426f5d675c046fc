"""Wraps Linux's pidfd system calls. It calls them through ctypes on Python builds that lack them because they
were compiled with old kernel headers, such as conda's.
"""

from __future__ import annotations

import os
import signal

_SEND_SIGNAL, _OPEN = 424, 434
"""The system call numbers, which are the same on every architecture."""


def open_pidfd(pid: int) -> int:
    """Open a file descriptor that refers to the process, like `os.pidfd_open`."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _call(_OPEN, pid, 0)


def send_signal(pidfd: int, number: signal.Signals) -> None:
    """Send a signal to the process that `pidfd` refers to, like `signal.pidfd_send_signal`."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        _call(_SEND_SIGNAL, pidfd, number, 0, 0)


def _call(*numbers: int) -> int:
    import ctypes

    answer: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, numbers))
    if answer < 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return answer
