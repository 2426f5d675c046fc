"""Bounds the wait for a call that has no timeout of its own."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


def within(timeout_s: float, call: Callable[[], T]) -> T:
    """Return what `call` returns. Raises TimeoutError if that takes too long, and the call then goes on."""
    outcome: Future[T] = Future()

    def run() -> None:
        try:
            outcome.set_result(call())
        except Exception as error:  # The caller gets it, if it is still waiting.
            outcome.set_exception(error)

    # An executor's threads would delay the program's exit, and would be missing in a forked child.
    threading.Thread(target=run, name="streamkeep-celery-call", daemon=True).start()
    return outcome.result(timeout_s)
