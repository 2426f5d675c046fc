"""The exit hooks of multiprocessing's and Celery's children, which run no `atexit` handlers."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable

from streamkeep_common.forks import is_forked

_LAST = -1_000
"""The priority that puts a finalizer after those of the application."""


def is_child() -> bool:
    """Return whether this process was forked, or started by multiprocessing or by Celery's copy of it."""
    library = sys.modules.get("multiprocessing")
    return is_forked() or (library is not None and library.current_process().name != "MainProcess")


class ChildExit:
    """Calls `work` when a child ends in an orderly way."""

    def __init__(self, work: Callable[[], None]) -> None:
        self._work = work

    def watch(self) -> None:
        """Register with the libraries that this process has imported."""
        if util := sys.modules.get("multiprocessing.util"):
            util.Finalize(None, self._on_return, exitpriority=_LAST)
            # A fork server's child discards the finalizers from the import of its program.
            util.register_after_fork(self, ChildExit.watch)
        if signals := sys.modules.get("celery.signals"):
            signals.worker_process_shutdown.disconnect(self._on_shutdown)  # so that it comes last
            signals.worker_process_shutdown.connect(self._on_shutdown)

    def _on_shutdown(self, **_details: object) -> None:
        self._work()

    def _on_return(self) -> None:
        if not is_child():
            return
        self._work()
        # The process will wait for its other threads, which may send more.
        threads = [each for each in threading.enumerate() if not each.daemon and each.is_alive()]
        if len(threads) > 1 and threading.main_thread().is_alive():
            threading.Thread(target=self._work_after, args=[threads], daemon=False).start()

    def _work_after(self, threads: list[threading.Thread]) -> None:
        for thread in threads:
            thread.join()
        self._work()
