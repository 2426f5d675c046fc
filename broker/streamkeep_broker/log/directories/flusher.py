"""Flushes logs by group commit: each flush covers everything that was appended while the previous one ran.

Each file system has one `Flusher` with its own worker thread, so the event loop never waits for a disk. All
appends in one iteration of the event loop share a flush. Each log's end offset is noted before the flush
starts, and reported as durable after it ends. A failed flush is never retried: the kernel forgets which pages
it failed to write, so a second flush would succeed without them.
"""

from __future__ import annotations

import asyncio
import errno
import logging
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

from streamkeep_broker.log.directories.backlog import Backlog
from streamkeep_broker.log.partition_log import LogOwner
from streamkeep_broker.log.segment.file_cache import OUT_OF_DESCRIPTORS, CachedFile
from streamkeep_broker.log.segment.files import OUT_OF_SPACE
from streamkeep_broker.log.segment.page_cache import Unread
from streamkeep_common.seams import Disk, DiskFile, FileSystem, Worker
from streamkeep_common.seams.running_time import RunningTimer

_logger = logging.getLogger(__name__)


LOGS_PER_FLUSH = 1_000
"""The most logs in one flush. It bounds the work of preparing each log's flush on the event loop."""

RETRY_S = 0.1
"""The delay before retrying a flush that ran out of file descriptors."""

# Within this limit, a flush that took t seconds affects `Flusher.delay_s` for 3t seconds.
REMEMBERED_S = 10.0
"""The longest time for which one slow flush raises the estimate of how long flushes take."""

MAX_SINGLE_SYNCS = 4
"""The most files and directories that are synced one by one.

For more, one syncfs is cheaper: 2.5 ms against 19 ms for 100 files.
"""


class Flush(NamedTuple):
    """The files and directories that one flush syncs to disk."""

    files: Sequence[DiskFile]
    directories: Sequence[Path]
    whole_file_system: bool = False
    """Whether to sync the whole file system instead of each file.

    This is needed if a file was closed with unsynced writes, because syncing it after reopening it could miss
    a write error.
    """
    unread: Sequence[Unread] = ()
    """Byte ranges of follower replicas, which are evicted from the page cache after the flush."""

    def carry_out(self, disk: Disk, file_system: FileSystem) -> None:
        """Sync the files individually if there are few, and otherwise the whole file system. Blocking.

        Raises OSError. Running out of file descriptors is not a disk failure, and the flush may be retried
        after it.
        """
        many = len(self.files) + len(self.directories) > MAX_SINGLE_SYNCS
        if not (many or self.whole_file_system):
            try:
                self._sync_each(disk)
            except OSError as error:
                if error.errno not in OUT_OF_DESCRIPTORS or not _sync_if_possible(file_system):
                    raise  # syncfs needs no additional descriptor
        elif not _sync_if_possible(file_system):
            self._sync_each(disk)
        for each in self.unread:
            with suppress(OSError):  # the data is durable; eviction is optional
                each.evict()

    def _sync_each(self, disk: Disk) -> None:
        for file in self.files:
            file.sync()
        for directory in self.directories:
            disk.sync_directory(directory)


def _sync_if_possible(file_system: FileSystem) -> bool:
    """Sync the whole file system, and return True.

    Returns False on operating systems where such a sync would not report all write errors.
    """
    try:
        file_system.sync()
    except OSError as error:
        if error.errno != errno.ENOSYS:
            raise
        return False
    return True


class FlushTarget(Protocol):
    """The files and directories to sync before a log counts as flushed up to `end_offset`."""

    @property
    def files(self) -> Sequence[DiskFile]:
        """The files that have unsynced writes. They were opened through the `FileCache`."""
        ...

    @property
    def directories(self) -> Sequence[Path]:
        """Directories with entries that have not been synced."""
        ...

    @property
    def end_offset(self) -> int: ...

    @property
    def unread(self) -> Sequence[Unread]:
        """Byte ranges of a follower replica, which are evicted from the page cache after the flush."""
        ...


class FlushedLog(Protocol):
    """The parts of a `PartitionLog` that the flusher uses to start and complete the log's flushes."""

    @property
    def path(self) -> Path:
        """The log's partition directory."""
        ...

    def flush_target(self) -> FlushTarget:
        """Return the files to sync in the log's next flush.

        Raises OSError if pending metadata, such as a new leader epoch, cannot be written first.
        """
        ...

    def flushed(self, end_offset: int) -> None:
        """Record that everything below `end_offset` is durable."""
        ...

    @property
    def needs_flush(self) -> bool:
        """Whether the log has changes other than appended records that still need a flush."""
        ...

    @property
    def owner(self) -> LogOwner:
        """The partition replica that owns the log, and is notified after each flush."""
        ...


class FlushObserver(Protocol):
    """Receives events about the health of the disk."""

    def flush_is_late(self, flusher: Flusher) -> None:
        """Called when a flush is still running after `stall_ms`."""
        ...

    def flush_answered(self, flusher: Flusher) -> None:
        """Called when the stalled flush completes."""
        ...

    def flush_lacks_room(self, flusher: Flusher) -> None:
        """Called when a log's flush cannot start because the disk is full.

        The flush is tried again when `Flusher.retry` is called.
        """
        ...

    def flush_failed(self, flusher: Flusher, error: OSError) -> None:
        """Called once, when a flush fails. The flusher never flushes again."""
        ...


_Captured = tuple[FlushedLog, FlushTarget]


class Flusher:
    """Flushes the logs of one file system. Call it from the event loop."""

    def __init__(
        self, file_system: FileSystem, *, disk: Disk, worker: Worker, observer: FlushObserver, stall_ms: int
    ) -> None:
        self.file_system = file_system
        self.on_flush: Callable[[float], None] = ignore_flush_time
        """Called after each successful flush with its duration in seconds."""
        self._disk = disk
        self._worker = worker
        self._observer = observer
        self._stall_s = stall_ms / 1000
        self._loop = asyncio.get_running_loop()
        # A low-priority log lets other logs go first, but only for one flush.
        self._waiting: dict[FlushedLog, bool] = {}
        """The logs that are waiting for a flush, each with whether it has low priority."""
        self._forgotten: dict[FlushedLog, Callable[[], None]] = {}
        self._new_names: dict[Path, None] = {}
        self._armed = False
        self._running: asyncio.Future[None] | None = None
        self._began_at = self._longest_s = self._longest_until = 0.0
        self._late = False
        self._alarm = RunningTimer(self._stall_s, self._is_late)
        self._alarm.pause()
        self._failed = False
        self._settled: list[asyncio.Future[None]] = []
        self._barriers: list[asyncio.Future[None]] = []
        self.backlog: Backlog[FlushedLog] = Backlog()

    @property
    def failed(self) -> bool:
        return self._failed

    @property
    def delay_s(self) -> float:
        """An estimate of how long a flush currently takes, in seconds.

        It is the duration of the slowest recent flush, or the age of the running flush if that is greater.
        """
        now_s = self._loop.time()
        recent_s = self._longest_s if now_s < self._longest_until else 0.0
        return recent_s if self._running is None else max(recent_s, now_s - self._began_at)

    def request(self, log: FlushedLog, *, unhurried: bool = False) -> None:
        """Schedule a flush of the log. When it is done, the log and its replica are notified.

        `unhurried` gives the flush low priority, so that other waiting logs go first.
        """
        if not self._failed:
            self._waiting[log] = unhurried and self._waiting.get(log, True)
            if not self._armed:
                self._arm()

    def wrote_behind(self, log: FlushedLog, size: int) -> None:
        """Count an append of `size` bytes to a `durability=os` log, and flush if enough bytes have
        accumulated.
        """
        for each in self.backlog.add(log, size):
            self.request(each, unhurried=True)

    def retry(self) -> None:
        """Retry the flushes that could not be prepared for lack of space or file descriptors."""
        if self._waiting and not self._failed:
            self._arm()

    def add_names(self, directory: Path) -> None:
        """Make the next flush also sync `directory`, because files in it were created or renamed."""
        self._new_names[directory] = None

    def forget(self, log: FlushedLog, then: Callable[[], None]) -> None:
        """Stop flushing a log that is being deleted or rebuilt.

        `then` is called once no flush covers the log: immediately, or when the running flush has succeeded or
        failed. The log's files must stay in place until then, or that flush would conclude that the disk has
        failed.
        """
        self._waiting.pop(log, None)
        self._new_names.pop(log.path, None)  # the directory may be about to be renamed
        self.backlog.forget(log)
        if self._running is None:
            then()
        else:
            self._forgotten[log] = then

    async def withdraw(self, log: FlushedLog) -> None:
        """Cancel any scheduled flush of the log, and wait until the running flush has ended."""
        released: asyncio.Future[None] = self._loop.create_future()
        self.forget(log, partial(_wake, released))
        await released

    async def barrier(self) -> None:
        """Wait until the running flush, if any, has succeeded or failed."""
        if self._running is not None:
            ended = self._loop.create_future()
            self._barriers.append(ended)
            await ended

    async def settle(self) -> None:
        """Wait until all requested flushes have finished, or until one fails.

        This does not wait for flushes that were postponed for lack of disk space or file descriptors.
        """
        if self._armed or self._running is not None:
            settled = self._loop.create_future()
            self._settled.append(settled)
            await settled

    def _arm(self) -> None:
        if not self._armed and self._running is None:
            self._armed = True
            self._loop.call_soon(self._begin)

    def _begin(self) -> None:
        self._armed = False
        try:
            captured = self._capture_next()
        except Exception as error:  # otherwise all waiters would hang
            self._fail(error)
            return
        if not captured:
            self._notify_settled()
            return
        versions: dict[CachedFile, int] = {}
        directories, self._new_names = self._new_names, {}
        unread: list[Unread] = []
        lost_unsynced = False
        for _, target in captured:
            for file in target.files:
                assert isinstance(file, CachedFile), "logs open their files through the cache"
                versions[file] = file.version
                lost_unsynced |= file.lost_unsynced
            if target.directories:
                directories |= dict.fromkeys(target.directories)
            unread += target.unread
        self._began_at = self._loop.time()
        flush = Flush(list(versions), list(directories), whole_file_system=lost_unsynced, unread=unread)
        self._alarm.restart(self._stall_s)
        self._carry_out(flush, partial(self._finish, captured, versions))

    def _carry_out(self, flush: Flush, finish: Callable[[asyncio.Future[None]], None]) -> None:
        """Run the flush, and call `finish` once it has succeeded or failed permanently."""

        def ended(running: asyncio.Future[None]) -> None:
            error = None if running.cancelled() else running.exception()
            if isinstance(error, OSError) and error.errno in OUT_OF_DESCRIPTORS:
                self._loop.call_later(RETRY_S, self._carry_out, flush, finish)
            else:
                finish(running)

        self._running = self._worker.run(partial(flush.carry_out, self._disk, self.file_system))
        self._running.add_done_callback(ended)

    def _capture_next(self) -> list[_Captured]:
        """Choose the logs for the next flush, and collect the files that each needs synced.

        Low-priority logs are chosen only if no other log is ready. A log that is passed over gets normal
        priority for the following flush.
        """
        waiting, self._waiting = self._waiting, {}
        if len(waiting) <= LOGS_PER_FLUSH and not any(waiting.values()):
            return self._capture(waiting)
        captured: list[_Captured] = []
        for turn in (False, True):
            logs = [log for log, unhurried in waiting.items() if unhurried is turn]
            if captured:
                self._waiting |= dict.fromkeys(logs, False)
            else:
                captured = self._capture(logs[:LOGS_PER_FLUSH])
                self._waiting |= dict.fromkeys(logs[LOGS_PER_FLUSH:], False)
        return captured

    def _capture(self, logs: Iterable[FlushedLog]) -> list[_Captured]:
        captured = []
        for log in logs:
            try:
                captured.append((log, log.flush_target()))
                self.backlog.begin(log)
            except OSError as error:
                if error.errno in OUT_OF_SPACE:
                    self._observer.flush_lacks_room(self)
                elif error.errno not in OUT_OF_DESCRIPTORS:
                    raise
                self._waiting[log] = False
        return captured

    def _is_late(self) -> None:
        self._late = True
        self._observer.flush_is_late(self)

    def _finish(
        self,
        captured: list[_Captured],
        versions: dict[CachedFile, int],
        flush: asyncio.Future[None],
    ) -> None:
        self._alarm.pause()
        self._running = None
        if flush.cancelled():  # only when the loop itself is torn down
            return
        if (error := flush.exception()) is not None:
            self._fail(error)
            return
        self._record_duration()
        if self._late:
            self._late = False
            self._observer.flush_answered(self)
        self.backlog.end()
        for file, version in versions.items():
            file.mark_synced(version)
        self._publish(captured)
        self._notify_flush_ended()
        if self._waiting:
            self._arm()
        else:
            self._notify_settled()

    def _publish(self, captured: list[_Captured]) -> None:
        for log, target in captured:
            try:
                log.flushed(target.end_offset)
                log.owner.log_advanced()
            except Exception:
                # An error in one partition must not keep the others from learning that their data is durable.
                _logger.exception("the flush succeeded, but updating %r afterwards failed", log)
            if log.needs_flush and log not in self._forgotten:
                self._waiting[log] = False

    def _record_duration(self) -> None:
        now_s = self._loop.time()
        took_s = now_s - self._began_at
        if took_s >= self._longest_s or now_s >= self._longest_until:
            self._longest_s, self._longest_until = took_s, now_s + min(3 * took_s, REMEMBERED_S)
        self.on_flush(took_s)

    def _fail(self, error: BaseException) -> None:
        self._failed = True
        self._waiting.clear()
        if not isinstance(error, OSError):
            _logger.error("unexpected error during flush", exc_info=error)
            error = OSError(errno.EIO, repr(error))
        self._observer.flush_failed(self, error)
        self._notify_flush_ended()
        self._notify_settled()

    def _notify_flush_ended(self) -> None:
        """Notify everything that is waiting for the running flush to end."""
        forgotten, self._forgotten = self._forgotten, {}
        for then in forgotten.values():
            then()
        barriers, self._barriers = self._barriers, []
        for ended in barriers:
            _wake(ended)

    def _notify_settled(self) -> None:
        if self._armed:
            return
        waiting, self._settled = self._settled, []
        for settled in waiting:
            _wake(settled)


def _wake(waiting: asyncio.Future[None]) -> None:
    """Wake a waiter, unless it has been cancelled."""
    if not waiting.done():
        waiting.set_result(None)


def ignore_flush_time(_seconds: float) -> None:
    """The default `on_flush`, which does nothing."""
