"""What only some transports offer to a server that sends: a fast path, and patience with a busy client."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from streamkeep_common.seams.network import ServerStream

SendAtOnce = Callable[[bytes], bool]
"""Sends a serialized message after those already passed to `send`, and returns True. It may be called outside
any task. If it returns False, nothing was sent, and the caller must use `send`.
"""


def sender_at_once(stream: ServerStream[Any, Any]) -> SendAtOnce:
    """Return the stream's method `send_at_once`. Without one, every message is left to `send`."""
    return getattr(stream, "send_at_once", _refuse)


def waiter_for_client(stream: ServerStream[Any, Any]) -> Callable[[], None]:
    """Return the stream's method `wait_for_client`, to be called every second or two while a client is busy.

    The connection then lasts while the client's machine answers, even if its receive buffer is full. gRPC
    needs no such call, because its clients read in threads of their own.
    """
    return getattr(stream, "wait_for_client", lambda: None)


def _refuse(_message: bytes) -> bool:
    return False
