"""Runs blocking work beside the SDK's event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from threading import Thread


async def in_thread(work: Callable[[], None]) -> None:
    """Even if cancelled, return only when `work` has, so that the caller can then close the store."""
    # Executors refuse work once the main thread has ended, which an application's thread may outlive.
    outcome: Future[None] = Future()

    def run() -> None:
        try:
            work()
        except BaseException as error:
            outcome.set_exception(error)
        else:
            outcome.set_result(None)

    Thread(target=run, name="streamkeep-restore").start()
    ended = asyncio.wrap_future(outcome)
    try:
        await asyncio.shield(ended)
    finally:
        await asyncio.wait([ended])
