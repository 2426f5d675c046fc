"""Reads a gRPC stream's messages in a background task, before the application asks for them.

In grpc.aio, cancelling a pending read ends the call (on the client) or loses the message (on the server). A
dedicated task therefore reads, which makes an `asyncio.timeout` around `receive` harmless: the next `receive`
gets the message. Reading small messages ahead makes up for the cost of switching between the two tasks.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final

from streamkeep_common.seams.network import MESSAGE_BYTES, RpcError
from streamkeep_common.tasks import start_task

READ_AHEAD_BYTES: Final = 64 * 1024
"""How many bytes of messages are read before the receiver asks for them. The last message may exceed this."""

End = RpcError | None
"""The outcome of a stream that has ended: its error, or None if it ended normally."""


class Reader:
    """Reads a gRPC stream's messages in a background task, and buffers them until `next` is called.

    The `read` callback returns the next message or how the stream ended, and must never raise. The task exits
    once READ_AHEAD_BYTES are buffered, so that an abandoned stream leaves no task behind. `next` restarts the
    task when the buffer is empty.
    """

    def __init__(self, read: Callable[[], Awaitable[bytes | End]]) -> None:
        self._read = read
        self._messages: deque[bytes | End] = deque()
        self._credit = 0
        self._task: asyncio.Task[None] | None = None
        self._arrival: asyncio.Future[None] | None = None

    async def next(self) -> bytes | End:
        """Return the next message. Once the stream has ended, always return its error, or None.

        Only one task may call this at a time.
        """
        while not self._messages:
            self._credit = READ_AHEAD_BYTES
            if self._task is None:
                self._task = start_task(self._use_credit())
            self._arrival = asyncio.get_running_loop().create_future()
            await self._arrival
        if isinstance(self._messages[0], bytes):
            return self._messages.popleft()
        return self._messages[0]

    def close(self) -> None:
        """Stop reading."""
        if self._task is not None:
            self._task.cancel()

    async def _use_credit(self) -> None:
        message: bytes | End = b""
        while self._credit > 0 and isinstance(message, bytes):
            message = await self._read()
            self._messages.append(message)
            self._credit -= len(message) + MESSAGE_BYTES if isinstance(message, bytes) else 0
            if self._arrival is not None and not self._arrival.done():
                self._arrival.set_result(None)
        self._task = None
