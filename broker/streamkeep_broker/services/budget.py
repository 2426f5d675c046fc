"""Limits in-flight produce requests, by total size and by response delay.

This module only keeps count, and the produce streams do the waiting. A stream charges its unanswered requests
both to its own budget and to the broker's. It stops reading while either is exhausted, so the transport's
flow control slows the client and memory stays bounded. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable

MAX_DELAY_S = 0.25
"""How long a batch may wait for replication, beyond the disk's flush time, before producers are slowed down.

They are thus slowed long before a busy follower would exceed `replica_lag_ms` and leave the ISR.
"""

MIN_WINDOW = 16
MAX_WINDOW = 65_536


class Budget:
    """The broker-wide limit on the bytes of unanswered produce requests, shared by all streams."""

    def __init__(self, *, limit_bytes: int, stream_limit_bytes: int) -> None:
        assert min(limit_bytes, stream_limit_bytes) > 0
        self.limit_bytes = limit_bytes
        self.stream_limit_bytes = min(stream_limit_bytes, limit_bytes)
        self.used_bytes = 0
        self._blocked: dict[StreamBudget, None] = {}
        self._overdrawing: StreamBudget | None = None

    def open_stream(self, on_room: Callable[[], None]) -> StreamBudget:
        """Return a budget for a new stream. `on_room` is called when `has_room` may have become true."""
        return StreamBudget(self, on_room)

    def block(self, stream: StreamBudget) -> None:
        """Register a stream that is waiting for room in the broker's budget."""
        self._blocked[stream] = None

    def unblock(self, stream: StreamBudget) -> None:
        """Remove a stream from those that are waiting for room in the broker's budget."""
        self._blocked.pop(stream, None)

    def allow_overdraft(self, stream: StreamBudget) -> bool:
        """Let `stream` exceed the broker's limit on in-flight bytes, and return True.

        Only one stream may exceed the limit at a time, so this returns False if another already does.
        """
        self._overdrawing = self._overdrawing or stream
        return self._overdrawing is stream

    def end_overdraft(self, stream: StreamBudget) -> None:
        """Withdraw `stream`'s permission to exceed the broker's limit, if it has it, for others to use."""
        if self._overdrawing is stream:
            self._overdrawing = None
            self._wake(len(self._blocked))

    def add(self, amount: int) -> None:
        """Add `amount` to the broker's in-flight produce bytes.

        A negative amount releases bytes, and wakes the waiting streams in arrival order.
        """
        self.used_bytes += amount
        assert self.used_bytes >= 0
        if amount < 0 and self.used_bytes < self.limit_bytes:
            self._overdrawing = None
            if self._blocked:
                # While room is scarce, wake one stream at a time so that they do not all read a request at
                # once. Otherwise wake them all, so that a woken stream with nothing to read cannot leave the
                # others waiting forever.
                self._wake(len(self._blocked) if self.used_bytes <= self.limit_bytes // 2 else 1)

    def _wake(self, count: int) -> None:
        for stream in list(self._blocked)[:count]:
            del self._blocked[stream]
            stream.on_room()


class StreamBudget:
    """One stream's limit on the bytes of unanswered produce requests.

    A request is admitted while any room is left, so the total can exceed the limit by one request.
    """

    __slots__ = ("_broker", "on_room", "used_bytes")

    def __init__(self, broker: Budget, on_room: Callable[[], None]) -> None:
        self._broker = broker
        self.on_room = on_room
        self.used_bytes = 0

    def has_room(self) -> bool:
        """Whether another request may be read; if not, `on_room` is called when that may have changed."""
        if self.used_bytes >= self._broker.stream_limit_bytes:
            return False
        if self._broker.used_bytes >= self._broker.limit_bytes:
            self._broker.block(self)
            return False
        return True

    def may_continue(self) -> bool:
        """Return whether the stream may read more of a request that it has partly read.

        After a False result, `on_room` is called when the stream may try again.
        """
        # Partly read requests could fill the budget, and then none could finish. One stream at a time may
        # therefore exceed it, until that stream has released all its bytes.
        if self._broker.used_bytes < self._broker.limit_bytes or self._broker.allow_overdraft(self):
            return True
        self._broker.block(self)
        return False

    def charge(self, amount: int) -> None:
        """Count `amount` bytes against this stream's limit and the broker's, until they are released."""
        self.used_bytes += amount
        self._broker.add(amount)

    def release(self, amount: int) -> None:
        """Release the bytes of requests that have been answered."""
        was_full = self.used_bytes >= self._broker.stream_limit_bytes
        self.used_bytes -= amount
        assert self.used_bytes >= 0
        self._broker.add(-amount)
        if not self.used_bytes:
            self._broker.end_overdraft(self)
        if was_full and self.used_bytes < self._broker.stream_limit_bytes:
            self.on_room()

    def close(self) -> None:
        """Release all the bytes that are still counted for this stream, because it has ended."""
        self._broker.unblock(self)
        self._broker.add(-self.used_bytes)
        self._broker.end_overdraft(self)
        self.used_bytes = 0


class DelayWindow:
    """Limits the number of one stream's unanswered batches while replication is falling behind."""

    # Small batches cost CPU time rather than memory, so a byte limit alone would let a leader get minutes
    # ahead of a slow follower. The limit follows the shortest delay in each response, so that one stuck
    # partition does not slow down the whole stream.

    __slots__ = ("batches",)

    def __init__(self) -> None:
        self.batches = MAX_WINDOW

    def answered(self, least_delay_s: float) -> None:
        """Adjust the limit on unanswered batches, given the shortest wait of any batch in a produce response.

        The limit drops to its minimum if that wait was too long, and otherwise doubles.
        """
        self.batches = MIN_WINDOW if least_delay_s > MAX_DELAY_S else min(2 * self.batches, MAX_WINDOW)
