"""Tells a forked child from its parent without Python's fork hooks, which uWSGI does not run."""

from __future__ import annotations

import mmap
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from os import getpid
from typing import Final, Protocol

from streamkeep_common.platforms import IS_UNIX, at_fork

_MADV_WIPEONFORK: Final = 18


class Flag(Protocol):
    """A truth value that is read as `flag[0]`, which is faster than any call."""

    def __getitem__(self, index: int, /) -> int: ...


class Process:
    """The identity of one process. An object keeps it to find out later whether it has been inherited."""

    def __init__(self) -> None:
        self._id = getpid()
        self.flag: Final = _new_flag()
        """`is_current` for code that runs for every record, where a system call would halve the rate."""
        self.fork_lock: Final = threading.RLock()

    @property
    def is_current(self) -> bool:
        # The id alone is not enough, because a descendant may get that of an ancestor that has ended.
        return bool(self.flag[0]) and self._id == getpid()


class _SameId:
    def __init__(self) -> None:
        self._id = getpid()

    def __getitem__(self, _index: int) -> bool:
        return self._id == getpid()


def _new_flag() -> Flag:
    """Return a flag that is set only in this process. On Linux it is memory that a fork fills with zeros."""
    if sys.platform == "linux":
        with suppress(OSError):  # before Linux 4.14
            page = mmap.mmap(-1, 1, flags=mmap.MAP_PRIVATE)
            page.madvise(_MADV_WIPEONFORK)
            page[0] = 1
            at_fork(after_in_child=lambda: page.__setitem__(0, 0))  # Emulators may ignore the advice.
            return page
    return _SameId() if IS_UNIX else b"\1"


_lineage: Final = [Process()]


def this_process() -> Process:
    if not _lineage[-1].is_current:
        _lineage.append(Process())
    return _lineage[-1]


def is_forked() -> bool:
    """Return whether this process was forked from the one that imported Streamkeep."""
    return not _lineage[0].is_current


@contextmanager
def delaying_forks() -> Iterator[None]:
    """Make the forks of other threads wait.

    OpenSSL takes global locks while it runs without the GIL. A child that inherits one hangs in TLS.
    """
    with this_process().fork_lock:
        yield


def _before_fork() -> None:
    this_process().fork_lock.acquire()


def _after_fork() -> None:
    this_process().fork_lock.release()


at_fork(before=_before_fork, after_in_parent=_after_fork)


def never_finalize(*inherited: object) -> None:
    """Keep a parent's objects from being collected in its child, even when the interpreter exits.

    Collecting a task runs its `finally` blocks, which would shut down sockets that the parent still uses.
    """
    import ctypes

    ctypes.pythonapi.Py_IncRef(ctypes.py_object(inherited))
