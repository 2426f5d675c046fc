"""The exit hooks of multiprocessing's and Celery's children, which run no `atexit` handlers."""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable

from streamkeep._program.stop_signals import has_run_handled, replace_default
from streamkeep_common.forks import is_forked
from streamkeep_common.platforms import IS_UNIX, at_fork, has_gevent_threads, signal_action_setter

_LAST = -1_000
"""The priority that puts a finalizer after those of the application."""


def is_child() -> bool:
    """Return whether this process was forked, or started by multiprocessing or by Celery's copy of it."""
    library = sys.modules.get("multiprocessing")
    return is_forked() or (library is not None and library.current_process().name != "MainProcess")


class ChildExit:
    """Calls `work` when a child ends in an orderly way. `has_work` says whether a producer is open."""

    def __init__(self, work: Callable[[], None], has_work: Callable[[], bool]) -> None:
        self._work = work
        self._has_work = has_work
        self._termination: _Termination | None = None

    def update(self) -> None:
        """Call this when the answer of `has_work` may have changed."""
        if self._termination is not None:
            self._termination.update()

    def watch(self) -> None:
        """Register with the libraries that this process has imported."""
        if util := sys.modules.get("multiprocessing.util"):
            util.Finalize(None, self._on_return, exitpriority=_LAST)
            # A fork server's child discards the finalizers from the import of its program.
            util.register_after_fork(self, ChildExit.watch)
            self._watch_pool()
        if signals := sys.modules.get("celery.signals"):
            signals.worker_process_shutdown.disconnect(self._on_shutdown)  # so that it comes last
            signals.worker_process_shutdown.connect(self._on_shutdown)

    def _watch_pool(self) -> None:
        """In a worker of a `multiprocessing.Pool`, also call `work` on an otherwise unhandled SIGTERM."""
        worker = sys.modules["multiprocessing"].current_process()
        if (
            IS_UNIX
            and type(worker).__module__.startswith("multiprocessing.")  # Celery's have the same names.
            and "PoolWorker" in worker.name
            and threading.current_thread() is threading.main_thread()
            and not has_gevent_threads()
            and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
        ):
            termination = _Termination(self._work, self._has_work)
            termination.install()
            self._termination = termination
            self.update()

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


class _Termination:
    """Calls `work` and exits on SIGTERM, with which `with Pool()` ends its idle workers.

    Python runs no handler while the main thread is stuck in C, and such a worker must still end. So a thread
    waits for the signal too. C code that keeps the GIL stops that thread as well, so the signal has its
    default action while no producer is open.
    """

    def __init__(self, work: Callable[[], None], has_work: Callable[[], bool]) -> None:
        self._work = work
        self._has_work = has_work
        # Any thread may open the next producer, but only the main one may call `signal.signal`.
        self._set_action = signal_action_setter()
        self._pythons_action: int | None = None
        self._reading, self._writing = os.pipe()

    def install(self) -> None:
        os.set_blocking(self._writing, False)  # type: ignore[attr-defined, unused-ignore]
        if (earlier := signal.set_wakeup_fd(self._writing)) != -1:  # The program's event loop needs it.
            signal.set_wakeup_fd(earlier)
        replace_default(signal.SIGTERM, self._exit)
        at_fork(after_in_child=self._uninstall)
        threading.Thread(target=self._wait, name="streamkeep-termination", daemon=True).start()

    def update(self) -> None:
        if self._set_action is None or not self._is_installed():
            return
        if not self._has_work() and threading.current_thread() is threading.main_thread():
            self._pythons_action = self._set_action(signal.SIGTERM, None) or self._pythons_action
        if self._pythons_action and self._has_work():  # Another thread may just have opened a producer.
            self._set_action(signal.SIGTERM, self._pythons_action)

    def _uninstall(self) -> None:
        if (current := signal.set_wakeup_fd(-1)) != self._writing:
            signal.set_wakeup_fd(current)
        if self._is_installed():
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    def _is_installed(self) -> bool:
        return signal.getsignal(signal.SIGTERM) == self._exit

    def _wait(self) -> None:
        while numbers := os.read(self._reading, 64):
            if signal.SIGTERM in numbers and self._is_installed() and not has_run_handled(signal.SIGTERM):
                self._exit()

    def _exit(self, *_details: object) -> None:
        try:
            self._work()
        finally:
            os._exit(128 + signal.SIGTERM)
