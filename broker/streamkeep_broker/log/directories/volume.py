"""A file system that holds log directories, with its flusher and worker threads.

Several threads only sync files, one writes the journals, one reads data that is not in the page cache, and
one does all other blocking work: checkpoints, removals and free space checks. A volume knows its directories
but not their logs.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from typing import NamedTuple, TypeVar

from streamkeep_broker.log.directories.directory import LogDirectory
from streamkeep_broker.log.directories.flush_timer import FlushTimer
from streamkeep_broker.log.directories.flush_times import FlushTimes, Recent
from streamkeep_broker.log.directories.flusher import Flusher
from streamkeep_common.seams import Clock, Disk, FileSystem, Workers

T = TypeVar("T")

FLUSH_THREADS = 8

_logger = logging.getLogger(__name__)


class Volume:
    """A file system that holds log directories, with the threads that flush and read them.

    `on_change` is called with each directory whose state changes, for example to full or offline. `on_flush`
    is called with the duration of each flush, in seconds. `spare_descriptors` closes idle files.
    """

    def __init__(
        self,
        file_system: FileSystem,
        *,
        disk: Disk,
        workers: Workers,
        stall_ms: int,
        on_change: Callable[[LogDirectory], None],
        on_flush: Callable[[float], None],
        spare_descriptors: Callable[[], None],
    ) -> None:
        self.directories: list[LogDirectory] = []
        self._file_system = file_system
        self._stall_ms = stall_ms
        self.on_change = on_change
        self._on_flush = on_flush
        self.spare_descriptors = spare_descriptors
        self._timers: list[FlushTimer] = []
        self._loop = asyncio.get_running_loop()
        self.flush_times = FlushTimes()
        self._late_flushes = 0
        self._flush_workers = [workers.start(f"flush-{file_system.id}") for _ in range(FLUSH_THREADS)]
        self.journal_worker = workers.start(f"journal-{file_system.id}")
        self._blocking_worker = workers.start(f"disk-{file_system.id}")
        self.reader = workers.start(f"read-{file_system.id}")
        self.flusher = Flusher(disk=disk, workers=self._flush_workers, timer=self.new_timer(), observer=self)

    def new_timer(self) -> FlushTimer:
        """Return the timer for another series of flushes on this file system."""
        self._timers.append(FlushTimer(self, stall_ms=self._stall_ms))
        return self._timers[-1]

    @property
    def flush_delay_s(self) -> float:
        """An estimate of how long a flush currently takes, in seconds."""
        return max(timer.delay_s for timer in self._timers)

    def recent_flushes(self) -> Recent | None:
        """Return how long the recent flushes took, or None if there were none."""
        running_s = max(timer.running_s for timer in self._timers)
        return self.flush_times.recent(self._loop.time(), running_s=running_s)

    @property
    def file_system_id(self) -> int:
        return self._file_system.id

    @property
    def is_full(self) -> bool:
        return any(directory.is_full for directory in self.directories)

    async def run_blocking(self, work: Callable[[], T]) -> T:
        """Run blocking disk work on the volume's worker thread, and return its result."""
        return await self._blocking_worker.run(work)

    async def measure(self) -> None:
        """Measure free space and update the directories. A failure takes them offline."""
        try:
            space = await self.run_blocking(self._file_system.space)
        except OSError as error:
            self.fail("Measuring", error)
            return
        self._apply(lambda directory: directory.measured(space))

    def fail(self, what: str, error: OSError) -> None:
        """Take all log directories on this file system offline. `what` names the operation that failed."""
        self._apply(lambda directory: directory.failed(what, error))

    def ran_out_of_space(self) -> None:
        """Mark all directories as full after a write ran out of space."""
        self._apply(LogDirectory.ran_out_of_space)

    async def close(self) -> None:
        """Stop the threads once they have finished their queued work."""
        for worker in (*self._flush_workers, self.journal_worker, self.reader, self._blocking_worker):
            await worker.close()
        self._file_system.close()

    def flush_is_late(self) -> None:
        self._late_flushes += 1
        self._apply(lambda directory: directory.stalled(self._stall_ms))

    def flush_answered(self) -> None:
        self._late_flushes -= 1
        if not self._late_flushes:
            self._apply(LogDirectory.answered)

    def flush_took(self, seconds: float) -> None:
        self.flush_times.add(seconds, self._loop.time())
        self._on_flush(seconds)

    def flush_lacks_descriptors(self) -> None:
        self.spare_descriptors()

    def flush_lacks_room(self) -> None:
        self.ran_out_of_space()

    def flush_failed(self, error: OSError) -> None:
        self.fail("A flush of", error)

    def _apply(self, event: Callable[[LogDirectory], bool]) -> None:
        for directory in self.directories:
            if event(directory):
                self.on_change(directory)


class _Removal(NamedTuple):
    due: float
    remove: Callable[[], None]


class Removals:
    """A queue of a log directory's obsolete files, which are removed after a delay.

    The delay lets reads in progress finish. When the disk is full, files are removed without delay.
    """

    def __init__(self, volume: Volume, *, clock: Clock, delay_ms: int) -> None:
        self._volume = volume
        self._clock = clock
        self._delay_s = delay_ms / 1000
        self._waiting: deque[_Removal] = deque()

    def __len__(self) -> int:
        return len(self._waiting)

    def put(self, remove: Callable[[], None]) -> None:
        """Schedule `remove` to run on a worker thread, after the delay that was given to the constructor.

        `remove` may block and may raise OSError.
        """
        self._waiting.append(_Removal(self._clock.monotonic() + self._delay_s, remove))

    async def carry_out(self, *, is_urgent: bool = False) -> None:
        """Run the removals that are due, and then measure free space. If `is_urgent`, all of them are."""
        due = self._take_due(is_urgent=is_urgent or self._volume.is_full)
        if not due:
            return
        if self._volume.is_full:
            # Wait for any flush of the segments that follow the removed ones. The wait is bounded, because a
            # full disk takes no appends.
            await self._volume.flusher.settle()
        else:
            # A flush that was running when the files were detached may still be using them.
            await self._volume.flusher.barrier()
        await self._volume.run_blocking(lambda: _remove_all(due))
        await self._volume.measure()

    def _take_due(self, *, is_urgent: bool) -> list[_Removal]:
        now = self._clock.monotonic()
        due = []
        while self._waiting and (is_urgent or self._waiting[0].due <= now):
            due.append(self._waiting.popleft())
        return due


def _remove_all(due: list[_Removal]) -> None:
    for removal in due:
        try:
            removal.remove()
        except OSError:
            # A leftover file is harmless: the next start finds and removes it.
            _logger.exception("could not remove obsolete log files")
