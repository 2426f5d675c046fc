"""Delivers the buffers of asyncio producers that are still open when their event loop or the program ends.

asyncio has one hook for the end of a loop: `asyncio.run` first cancels all tasks and waits for them, and then
closes the asynchronous generators. So each loop gets a generator, which delivers when it is closed. By then,
no task can send any more. A program that runs its loop by hand may only call `close`, so that is wrapped too.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import sys
from collections.abc import AsyncGenerator
from contextlib import suppress
from functools import cache
from types import ModuleType

from streamkeep.producer.exit_status import fail_at_exit
from streamkeep.producer.sender import Sender
from streamkeep.producer.unseen import count_of_records
from streamkeep_common.client_log import get_logger
from streamkeep_common.forks import this_process

INTERRUPTED_MS = 1_000
"""How long delivery continues after Ctrl-C or a cancellation."""

_SLACK_S = 5.0
"""How long after the delivery timeout the exit gives up on another thread's loop, which may be stuck."""

_logger = get_logger(__name__)


class _OpenSenders:
    """The senders of one event loop that have not been closed."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.process = this_process()
        self.senders: dict[Sender, None] = {}
        self.hook = self._wait_for_the_end()
        self._close_loop = loop.close
        loop.close = self._deliver_and_close  # type: ignore[method-assign]
        if util := sys.modules.get("multiprocessing.util"):
            _watch_child(util, os.getpid())

    def _deliver_and_close(self) -> None:
        try:
            # No loop can run within another one.
            if self.loop in _by_loop and not self.loop.is_running() and asyncio._get_running_loop() is None:
                try:
                    self.end_with_program()
                finally:
                    forget_loop(self.loop)
        finally:
            self._close_loop()

    async def _wait_for_the_end(self) -> AsyncGenerator[None, None]:
        with suppress(GeneratorExit):
            yield
        # Otherwise this is the garbage collector, and nothing can be awaited.
        if self.loop.is_running() and self.process.is_current:
            await self._deliver(is_interrupted=isinstance(sys.exception(), KeyboardInterrupt))
            self.report_losses()
            _by_loop.pop(self.loop, None)

    def end_with_program(self) -> None:
        """Deliver on a loop that has not ended as `asyncio.run` ends it."""
        if not self.process.is_current:
            return
        try:
            if self._busy() and not self.loop.is_closed():
                delivering = self._deliver(is_interrupted=was_program_interrupted())
                if self.loop.is_running():  # in a daemon thread
                    timeout_s = max((each.delivery_timeout_s for each in list(self.senders)), default=0)
                    asyncio.run_coroutine_threadsafe(delivering, self.loop).result(timeout_s + _SLACK_S)
                else:
                    self.loop.run_until_complete(delivering)
        finally:
            self.report_losses()

    def report_losses(self) -> None:
        if lost := sum(each.count_unsettled() for each in self._busy()):
            message = "%s may be lost: the event loop has ended, and their producer was not closed"
            _logger.warning(message, count_of_records(lost))
            fail_at_exit(lambda: lost)
        for each in list(self.senders):
            fail_at_exit(each.unseen.count)

    def _busy(self) -> list[Sender]:
        return [each for each in list(self.senders) if each.count_unsettled()]

    async def _deliver(self, *, is_interrupted: bool) -> None:
        busy = self._busy()
        with suppress(TimeoutError):
            async with asyncio.timeout(INTERRUPTED_MS / 1_000 if is_interrupted else None):
                await asyncio.gather(*(each.flush() for each in busy))
        for sender in busy:
            await sender.close()  # This logs the records that are left.
        for sender in busy:
            await sender.client.close()  # Delivering may have started its tasks again.


_by_loop: dict[asyncio.AbstractEventLoop, _OpenSenders] = {}


async def deliver_at_end(sender: Sender) -> None:
    """Keep the sender until `forget_sender`, even if the program drops its producer. This never suspends."""
    loop = asyncio.get_running_loop()
    if loop not in _by_loop:
        for other, left in list(_by_loop.items()):
            if other.is_closed() and left.process.is_current:
                left.report_losses()
                forget_loop(other)
        _by_loop[loop] = _OpenSenders(loop)
        await anext(_by_loop[loop].hook)
    _by_loop[loop].senders[sender] = None


def forget_sender(sender: Sender) -> None:
    if (open_senders := _by_loop.get(asyncio.get_running_loop())) is not None:
        open_senders.senders.pop(sender, None)


def forget_loop(loop: asyncio.AbstractEventLoop) -> None:
    """Give up the buffers of a loop's producers."""
    if (open_senders := _by_loop.pop(loop, None)) is not None:
        open_senders.senders.clear()


def was_program_interrupted() -> bool:
    """Return whether the program is ending because of Ctrl-C."""
    return isinstance(sys.exception() or getattr(sys, "last_value", None), KeyboardInterrupt)


@cache
def _watch_child(util: ModuleType, _process_id: int) -> None:
    """Once for each process, make up for the `atexit` handlers that multiprocessing's children skip."""
    if util.process.parent_process() is not None:
        util.Finalize(None, _end_with_program, exitpriority=-1_000)  # after the program's own


@atexit.register
def _end_with_program() -> None:
    for open_senders in list(_by_loop.values()):
        with suppress(KeyboardInterrupt, TimeoutError):  # What is lost has been logged.
            open_senders.end_with_program()
