"""Writes a server's message to a gRPC stream, and finishes the write even if the sending task is cancelled.

In grpc.aio, there is no way to tell when a cancelled write has been sent, so a write must not run in the task
that requested it. It is driven by callbacks on futures instead, which is faster than a task per write.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any


class Writing:
    """A gRPC write in progress. It advances through future callbacks, so it needs no task of its own."""

    def __init__(self, write: Coroutine[Any, None, None]) -> None:
        self._write = write
        self._loop = asyncio.get_running_loop()
        self._is_over = False
        self._outcome: asyncio.Future[BaseException | None] = self._loop.create_future()
        self._step()

    async def wait(self) -> None:
        """Wait until the message is sent, and raise any write error. Cancelling does not affect the write."""
        error = await self._outcome
        if error is not None:
            raise error

    async def settle(self) -> None:
        """Wait for the write to finish, ignoring any error. This is for use after `wait` was cancelled."""
        if not self._is_over:
            self._outcome = self._loop.create_future()
            await self._outcome

    def _step(self, _awaited: asyncio.Future[Any] | None = None) -> None:
        try:
            awaited = self._write.send(None)
        except StopIteration:
            self._end(None)
        except (Exception, asyncio.CancelledError) as error:
            self._end(error)
        else:
            assert asyncio.isfuture(awaited), "a gRPC write must await only futures"
            awaited._asyncio_future_blocking = False  # acknowledge the future, as a Task does
            awaited.add_done_callback(self._step)

    def _end(self, error: BaseException | None) -> None:
        self._is_over = True
        if not self._outcome.done():
            self._outcome.set_result(error)
