"""Passes each message of a stream to a handler, without a switch of tasks where the transport allows it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol, TypeVar

M = TypeVar("M")
M_co = TypeVar("M_co", covariant=True)

Handler = Callable[[M], Awaitable[None] | None]
"""Handles a message as far as it can without waiting, and returns the rest of its work, if there is any.

It may be called outside any task. What it returns is awaited in the receiving task, and no further message is
passed on until then, so the transport's flow control holds the peer back.
"""


class Receiving(Protocol[M_co]):
    """Either end of a stream. One that can call a handler by itself also has a method `receive_each`."""

    async def receive(self) -> M_co | None: ...


async def receive_each(stream: Receiving[M], handle: Handler[M]) -> None:
    """Pass each message to `handle`, in order, until the peer has finished sending.

    Raises what the handler or `receive` raises. Cancelling this loses no message that was not passed on.
    """
    if (own := getattr(stream, "receive_each", None)) is not None:
        await own(handle)
        return
    while (message := await stream.receive()) is not None:
        rest = handle(message)
        del message  # The next one may be long in coming.
        if rest is not None:
            await rest
