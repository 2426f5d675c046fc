"""A way for one thread to wait for another that Ctrl-C can always interrupt safely."""

from __future__ import annotations

import threading

_SIGNAL_POLL_S = 0.1
"""How often a waiting thread wakes to check for signals. A signal that arrives just before the thread blocks
would otherwise go unnoticed.
"""


class Latch:
    """A one-time signal that one thread can wait for.

    It is used instead of `threading.Event` and `concurrent.futures`, because they use `threading.Condition`,
    which may keep its lock forever if Ctrl-C interrupts it. That would also block the thread that tries to
    wake the waiter.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def open(self) -> None:
        """Wake the waiting thread. Any thread may call this, but only once for each latch."""
        self._lock.release()

    def wait(self, timeout_s: float = float("inf")) -> bool:
        """Wait up to `timeout_s`, and return whether the latch has opened."""
        while timeout_s > 0:
            nap_s = min(_SIGNAL_POLL_S, timeout_s)
            if self._lock.acquire(timeout=nap_s):
                return True
            timeout_s -= nap_s
        return self._lock.acquire(blocking=False)
