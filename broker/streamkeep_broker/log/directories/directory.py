"""The state of one log directory: whether it is writable and, if not, why.

The most severe condition wins: failed, then stalled, then full. A failure is permanent, because the contents
of the disk are unknown after a failed flush. The other two conditions can clear.

A full directory refuses producers, but the space below `min_free_bytes` is a reserve for the writes without
which nobody could consume the backlog (see `Reserve`). Well before that, the directory is *filling*, and
its records stop waiting for known readers.

This module performs no I/O. Its callers report disk errors and free space to it.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from pathlib import Path

from streamkeep_common.errors import DiskFullError, DiskStalledError, StorageFailedError
from streamkeep_common.limits import GIB, default_min_free_bytes
from streamkeep_common.seams import FileSystemSpace
from streamkeep_proto.v1 import broker_pb2
from streamkeep_proto.v1.broker_pb2 import LogDirState

RESUME_FACTOR = 2
"""A full directory accepts writes again once its free space exceeds this multiple of the minimum.

The margin keeps the directory from alternating between full and writable.
"""

MAX_HEADROOM_BYTES = 8 * GIB
"""A directory is filling once a tenth of its file system, and at most this much, would make it full."""
_STEPS_PER_HEADROOM = 16


class Reserve(Enum):
    """How much of a full directory's remaining space a write may use."""

    NONE = auto()
    HALF = auto()
    """For an ordinary topic: transaction markers, and what a replica must copy to store them."""
    ALL = auto()
    """For internal topics."""


class LogDirectory:
    """The health of one log directory: online, full, stalled or offline.

    Every method that reports an event returns whether `state` changed. A negative `min_free_bytes` selects
    `default_min_free_bytes`.
    """

    def __init__(self, path: Path, *, min_free_bytes: int = -1) -> None:
        self.path = path
        self.id = b""
        """The 16-byte directory id. It is empty if the identity file has not been read, or could not be."""
        self.space = FileSystemSpace(total=0, free=0)
        self.min_free_bytes = max(min_free_bytes, 0)
        """The free space below which appends are rejected. The default depends on the file system's size."""
        self.topic_min_free_bytes = 0
        """The highest `min_free_bytes` of the topics here that an end of all waiting would meet."""
        self.on_filling: Callable[[], None] = lambda: None
        """Called when the directory begins to be filling, and again whenever it has filled a step further."""
        self._next_step_bytes = 0
        self._has_default_threshold = min_free_bytes < 0
        self._free_now = 0
        self._written_while_full = 0
        self._full = ""
        self._stalled = ""
        self._failed = ""

    @property
    def state(self) -> LogDirState.ValueType:
        if self._failed:
            return broker_pb2.OFFLINE
        if self._stalled:
            return broker_pb2.STALLED
        return broker_pb2.READ_ONLY if self._full else broker_pb2.ONLINE

    @property
    def reason(self) -> str:
        """Why the directory is not ONLINE; empty if it is."""
        return self._failed or self._stalled or self._full

    @property
    def free_bytes(self) -> int:
        """The latest measurement of free space, less what has been appended since."""
        return max(self._free_now, 0)

    @property
    def is_offline(self) -> bool:
        return bool(self._failed)

    @property
    def is_full(self) -> bool:
        """Whether the directory is out of space, even if it is also stalled or offline."""
        return bool(self._full)

    @property
    def min_free_to_wait_bytes(self) -> int:
        """The free space below which the directory is filling."""
        own_bytes = self.min_free_bytes * (RESUME_FACTOR if self._full else 1)
        return max(own_bytes, self.topic_min_free_bytes) + self._headroom_bytes

    @property
    def is_filling(self) -> bool:
        return self._free_now < self.min_free_to_wait_bytes

    @property
    def shortage_bytes(self) -> int:
        """How much a filling directory should free. It includes a step, so as not to be due again at once."""
        return self.min_free_to_wait_bytes + self._step_bytes - self._free_now if self.is_filling else 0

    @property
    def _headroom_bytes(self) -> int:
        return min(MAX_HEADROOM_BYTES, self.space.total // 10)

    @property
    def _step_bytes(self) -> int:
        return self._headroom_bytes // _STEPS_PER_HEADROOM

    @property
    def is_stalled(self) -> bool:
        """Whether a flush is overdue, even if the directory is also full or offline."""
        return bool(self._stalled)

    def measured(self, space: FileSystemSpace) -> bool:
        """Record a new measurement of free space, and return whether the directory's state changed."""
        before = self.state
        self.space = space
        self._free_now = space.free
        if self._has_default_threshold:
            self.min_free_bytes = default_min_free_bytes(space.total)
        if space.free < self.min_free_bytes:
            self._become_full()
        elif space.free > RESUME_FACTOR * self.min_free_bytes:
            self._full, self._written_while_full = "", 0
        if not self.is_filling:
            self._next_step_bytes = self.min_free_to_wait_bytes
        elif space.free < self._next_step_bytes or not self._next_step_bytes:
            self._filled_further()
        else:
            self._next_step_bytes = max(self._next_step_bytes, space.free - self._step_bytes)
        return self.state != before

    def wrote(self, size: int) -> bool:
        """Subtract `size` appended bytes from the free space, and return whether the state changed."""
        self._free_now -= size
        if self._free_now < self._next_step_bytes:  # a fast producer would outrun the next measurement
            self._filled_further()
        if self._full:
            self._written_while_full += size
        if self._full or self._free_now >= self.min_free_bytes:
            return False
        before = self.state
        self._become_full()
        return self.state != before

    def ran_out_of_space(self) -> bool:
        """Record that a write failed with ENOSPC, regardless of the measured free space."""
        before = self.state
        self._full = self._full or f"{self.path} is full: a write failed with no space left on the device"
        return self.state != before

    def stalled(self, after_ms: int) -> bool:
        """Record that a flush is still running after `after_ms`."""
        before = self.state
        self._stalled = f"A flush of {self.path} has run for more than {after_ms} ms"
        return self.state != before

    def answered(self) -> bool:
        """Record that the stalled flush has completed."""
        before = self.state
        self._stalled = ""
        return self.state != before

    def failed(self, what: str, error: OSError) -> bool:
        """Take the directory offline after a disk error, and return whether its state changed.

        `what` begins the error message and is followed by the path, as in "A flush of /data failed".
        """
        before = self.state
        self._failed = self._failed or f"{what} {self.path} failed: {error.strerror or error}"
        return self.state != before

    def has_room(self, topic_min_free_bytes: int) -> bool:
        """Return whether `check_appendable` accepts even a write that may not use the reserve."""
        return not (self._failed or self._stalled or self._full) and self._free_now >= topic_min_free_bytes

    def check_appendable(self, topic_min_free_bytes: int = -1, reserve: Reserve = Reserve.NONE) -> None:
        """Raise DiskFullError, DiskStalledError or StorageFailedError if appends are not allowed now.

        `topic_min_free_bytes` is the topic's own minimum free space, which may be higher than the broker's.
        """
        if self._failed:
            raise StorageFailedError(self._failed)
        if self._stalled:
            raise DiskStalledError(self._stalled)
        if reserve is Reserve.ALL or (reserve is Reserve.HALF and self._written_while_full < self._free_now):
            return
        if self._full:
            raise DiskFullError(self._full)
        if self._free_now < topic_min_free_bytes:
            raise DiskFullError(
                f"{self.path} has {self._free_now} bytes free; the topic requires {topic_min_free_bytes}"
            )

    def check_readable(self) -> None:
        """Raise StorageFailedError if the directory is offline."""
        if self._failed:
            raise StorageFailedError(self._failed)

    def _filled_further(self) -> None:
        self._next_step_bytes = self._free_now - self._step_bytes
        self.on_filling()

    def _become_full(self) -> None:
        self._full = f"{self.path} has {self._free_now} bytes free; the minimum is {self.min_free_bytes}"
