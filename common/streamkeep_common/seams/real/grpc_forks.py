"""Knows whether gRPC can work in a forked process.

gRPC's C core does not survive a fork while it runs. It shuts down once its last object is gone, and then a
child can start it again. This module must not import grpc.
"""

from __future__ import annotations

import gc
import os
import time
from typing import Protocol
from weakref import ref

from streamkeep_common.platforms import IS_LINUX, at_fork, native_thread_names
from streamkeep_common.seams.real.clock import RealClock

_SHUTDOWN_S = 2.0
_POLL_S = 0.01


class Closable(Protocol):
    is_closed: bool


class GrpcUse:
    """Tracks which process has started gRPC, and finds out before a fork whether it has shut down since."""

    def __init__(self) -> None:
        self._pid: int | None = None
        """The process in which gRPC may be running. After a fork, this may be an ancestor."""
        self._channels: set[ref[Closable]] = set()
        self._uses = self._awaited_uses = 0

    @property
    def is_inherited(self) -> bool:
        """Whether gRPC may have been running when this process was forked."""
        return self._pid not in (None, os.getpid())

    def check(self) -> None:
        """Raise RuntimeError if a fork has made gRPC unusable."""
        if self.is_inherited:
            raise RuntimeError(
                "this process was forked after its parent had used a Streamkeep client, and gRPC does not "
                "survive a fork while it runs; start it with the 'spawn' method, let the parent only "
                "construct clients, or (on Linux) close all of them before the fork"
            )

    def begin(self) -> None:
        """Call this before creating a channel or a server."""
        self._uses += 1
        self._pid = os.getpid()

    def watch(self, channel: Closable) -> None:
        self._channels.add(ref(channel, self._channels.discard))

    def before_fork(self) -> None:
        uses, channels = self._uses, (each() for each in self._channels.copy())
        if not IS_LINUX or self._pid != os.getpid() or any(each and not each.is_closed for each in channels):
            return
        if self._awaited_uses != uses:  # If waiting has not helped once, it must not delay every fork.
            self._awaited_uses = uses
            _wait_for_shutdown()
        if _has_shut_down() and self._uses == uses:
            self._pid = None


def _has_shut_down() -> bool:
    # gRPC cannot be asked, but it runs named threads until it has shut down. Their names differ between
    # releases, so every name counts, except that of the allocator which pyarrow starts on import.
    names = native_thread_names()
    return names is not None and names <= {"jemalloc_bg_thd"}


def _wait_for_shutdown() -> None:
    deadline_s = RealClock.monotonic() + _SHUTDOWN_S
    if not _has_shut_down():
        gc.collect()  # Finished calls can be part of reference cycles.
    while not _has_shut_down() and RealClock.monotonic() < deadline_s:
        time.sleep(_POLL_S)


GRPC_USE = GrpcUse()
at_fork(before=GRPC_USE.before_fork)
