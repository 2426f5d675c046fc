"""Produced batches that are waiting for the high watermark before they are acknowledged.

This module performs no I/O. It knows nothing of logs or streams.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import deque

from streamkeep_common.errors import DuplicateSequenceError, StreamkeepError


class PendingAppend(ABC):
    """A produced batch that waits to be replicated or rejected. Subclasses receive the result in `done`."""

    __slots__ = ("append_time_ms", "base_offset", "error", "log_start_offset", "needed_end")

    def __init__(self) -> None:
        self.base_offset = -1
        self.append_time_ms = 0
        self.log_start_offset = 0
        self.needed_end = 0
        self.error: StreamkeepError | None = None

    def refuse(self, error: StreamkeepError) -> None:
        """Reject the batch with `error`, and drop the error's traceback.

        The traceback refers to the decompressed batch, which may be a thousand times larger than the size
        counted against the memory limit.
        """
        error.__context__ = None
        self.error = error.with_traceback(None)

    @abstractmethod
    def done(self) -> None:
        """Called once when the append has finished.

        Either `error` is set, or the batch is stored at `base_offset` and the high watermark has passed it.
        """


class PendingAppends:
    """The pending batches of one partition, completed in arrival order.

    Duplicates and rejected batches keep their position, because producers rely on a partition's responses
    arriving in order. Each batch costs constant time, however many are waiting.
    """

    __slots__ = ("_queue",)

    def __init__(self) -> None:
        self._queue: deque[PendingAppend] = deque()

    def __len__(self) -> int:
        return len(self._queue)

    def add(self, pending: PendingAppend, needed_end: int) -> None:
        """Complete `pending` after all earlier batches, once the high watermark reaches `needed_end`."""
        queue = self._queue
        if queue:
            needed_end = max(needed_end, queue[-1].needed_end)
        pending.needed_end = needed_end
        queue.append(pending)

    def release(self, high_watermark: int, log_start_offset: int) -> None:
        """Complete the batches that the high watermark has reached."""
        queue = self._queue
        while queue and queue[0].needed_end <= high_watermark:
            pending = queue.popleft()
            pending.log_start_offset = log_start_offset
            pending.done()

    def fail(self, error: StreamkeepError) -> None:
        """Fail all pending batches with `error`. Batches that were already rejected keep their own error.

        The exception is DuplicateSequenceError, which is replaced because clients would treat it as a
        success.
        """
        # A duplicate must not count as a success, because the original batch may not have been replicated.
        while self._queue:
            pending = self._queue.popleft()
            if pending.error is None or isinstance(pending.error, DuplicateSequenceError):
                pending.error = error
            pending.done()
