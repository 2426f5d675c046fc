"""Wraps Linux's pidfd_open. It calls it through ctypes on Python builds that lack it because they
were compiled with old kernel headers, such as conda's.
"""

from __future__ import annotations

import os

_OPEN = 434
"""The system call number, which is the same on every architecture."""


def open_pidfd(pid: int) -> int:
    """Open a file descriptor that refers to the process, like `os.pidfd_open`."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _call(_OPEN, pid, 0)


def _call(*numbers: int) -> int:
    import ctypes

    answer: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, numbers))
    if answer < 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return answer
