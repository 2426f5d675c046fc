"""Client streams that need a preliminary RPC, such as a login, before they can be opened.

The caller gets a stream object immediately, and its operations wait until the real stream is open.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, Generic

from streamkeep_common.seams.network import ClientStream, Pieces, Q, R, RpcError, Status
from streamkeep_common.seams.receiving import Handler, receive_each
from streamkeep_common.tasks import start_task


class Openings:
    """Tracks the streams of one channel that are still being opened, so that they can be cancelled."""

    def __init__(self) -> None:
        self._openings: dict[asyncio.Task[Any], None] = {}

    def start(self, work: Coroutine[Any, Any, ClientStream[Q, R]]) -> ClientStream[Q, R]:
        opening = start_task(work)
        self._openings[opening] = None
        opening.add_done_callback(self._opened)
        return _Opening(opening)

    def cancel(self) -> None:
        """Cancel the streams that are not open yet."""
        for opening in tuple(self._openings):
            opening.cancel()

    def _opened(self, opening: asyncio.Task[Any]) -> None:
        del self._openings[opening]
        if not opening.cancelled():
            opening.exception()  # mark it as retrieved; users of the stream still receive it


class _Opening(Generic[Q, R]):
    """A `seams.ClientStream` whose operations wait until the underlying stream has been opened."""

    def __init__(self, opening: asyncio.Task[ClientStream[Q, R]]) -> None:
        self._opening = opening
        self._stream: ClientStream[Q, R] | None = None

    @property
    def received_bytes(self) -> int:
        return 0 if self._stream is None else self._stream.received_bytes

    async def send(self, message: Q | bytes | Pieces) -> None:
        try:
            stream = self._stream or await self._opened()
        except asyncio.CancelledError:
            self.cancel()
            raise
        await stream.send(message)

    async def receive(self) -> R | None:
        return await (self._stream or await self._opened()).receive()

    async def receive_each(self, handle: Handler[R]) -> None:
        await receive_each(self._stream or await self._opened(), handle)

    async def half_close(self) -> None:
        await (self._stream or await self._opened()).half_close()

    def cancel(self) -> None:
        if not self._opening.cancel() and not self._opening.cancelled() and not self._opening.exception():
            self._opening.result().cancel()

    async def _opened(self) -> ClientStream[Q, R]:
        """Wait for the underlying stream and return it. Raises RpcError if it could not be opened.

        Cancelling this wait does not cancel the opening.
        """
        await asyncio.wait((self._opening,))
        if self._opening.cancelled():
            raise RpcError(Status.CANCELLED, "the stream was cancelled")
        self._stream = self._opening.result()
        return self._stream
