"""Sends a small message without a switch of tasks, where the transport allows it."""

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


def _refuse(_message: bytes) -> bool:
    return False
