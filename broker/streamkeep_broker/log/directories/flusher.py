"""Flushes logs by group commit: each flush covers everything that was appended while the previous one ran.

Each file system has one `Flusher` with its own worker threads, so the event loop never waits for a disk. All
appends in one iteration of the event loop share a flush. Each log's end offset is noted before the flush
starts, and reported as durable after it ends. A failed flush is never retried: the kernel forgets which pages
it failed to write, so a second flush would succeed without them.

The flusher syncs files. Small appends go through their directory's journal instead, if it has one.
"""

from __future__ import annotations

import asyncio
import errno
import logging
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import NamedTuple, Protocol

from streamkeep_broker.log.directories.backlog import Backlog
from streamkeep_broker.log.directories.flush_timer import FlushTimer
from streamkeep_broker.log.partition_log import LogOwner
from streamkeep_broker.log.segment.file_cache import OUT_OF_DESCRIPTORS
from streamkeep_broker.log.segment.files import OUT_OF_SPACE
from streamkeep_broker.log.segment.page_cache import Unread
from streamkeep_common.seams import Disk, DiskFile, Worker

_logger = logging.getLogger(__name__)


LOGS_PER_FLUSH = 128
"""The most logs in one flush, so that a flush of many files is not taken for a stalled disk."""

JOURNALED_LOGS_PER_FLUSH = 16
"""The most logs that one flush syncs for a journal. Producers may be waiting for its other logs."""

SYNCS_PER_THREAD = 2
"""A flush uses another thread for every so many syncs. A file system serves concurrent ones together."""

RETRY_S = 0.1
"""The delay before retrying a flush that ran out of file descriptors."""


class Share(NamedTuple):
    """The part of a flush that one thread does."""

    files: Sequence[DiskFile]
    directories: Sequence[Path]
    unread: Sequence[Unread]
    """Byte ranges of follower replicas, which are evicted from the page cache afterwards."""

    def carry_out(self, disk: Disk) -> None:
        """Sync the files and directories. Blocking. Raises OSError."""
        for file in self.files:
            file.sync()
        for directory in self.directories:
            disk.sync_directory(directory)
        for each in self.unread:
            with suppress(OSError):  # the data is durable; eviction is optional
                each.evict()


class FlushTarget(Protocol):
    """The files and directories to sync before a log counts as flushed up to `end_offset`."""

    @property
    def files(self) -> Sequence[DiskFile]:
        """The files that have unsynced writes."""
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

    def journaled_target(self) -> FlushTarget | None:
        """Return the segments with records that are durable only in a journal, or None if there are none."""
        ...

    def synced(self, end_offset: int) -> None:
        """Record that the segments of `journaled_target` have been synced."""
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

    def flush_lacks_descriptors(self) -> None:
        """Called when a flush cannot open a file. It is tried again after `RETRY_S`."""
        ...

    def flush_lacks_room(self) -> None:
        """Called when a log's flush cannot start because the disk is full.

        The flush is tried again when `Flusher.retry` is called.
        """
        ...

    def flush_failed(self, error: OSError) -> None:
        """Called once, when a flush fails. The flusher never flushes again."""
        ...


_Targets = dict[FlushedLog, FlushTarget]


class Flusher:
    """Flushes the logs of one file system. Call it from the event loop."""

    def __init__(
        self, *, disk: Disk, workers: Sequence[Worker], timer: FlushTimer, observer: FlushObserver
    ) -> None:
        self._disk = disk
        self._workers = workers
        self._timer = timer
        self._observer = observer
        self._loop = asyncio.get_running_loop()
        # A low-priority log lets other logs go first, but only for one flush.
        self._waiting: dict[FlushedLog, bool] = {}
        """The logs that are waiting for a flush, each with whether it has low priority."""
        self._journaled: dict[FlushedLog, asyncio.Future[None]] = {}
        """The logs whose segments a journal wants synced, each with the future that says when they are."""
        self._flushing: _Targets = {}
        self._forgotten: set[FlushedLog] = set()
        self._new_names: dict[Path, None] = {}
        self._armed = False
        self._running = False
        self._failure: OSError | None = None
        self._settled: list[asyncio.Future[None]] = []
        self._after_flush: list[Callable[[], None]] = []
        self.backlog: Backlog[FlushedLog] = Backlog()

    @property
    def failed(self) -> bool:
        return self._failure is not None

    def is_flushing(self, log: FlushedLog) -> bool:
        """Return whether the running flush was requested for this log, among others."""
        return log in self._flushing

    def request(self, log: FlushedLog, *, unhurried: bool = False) -> None:
        """Schedule a flush of the log. When it is done, the log and its replica are notified.

        `unhurried` gives the flush low priority, so that other waiting logs go first.
        """
        if self._failure is None:
            self._waiting[log] = unhurried and self._waiting.get(log, True)
            if not self._armed:
                self._arm()

    async def sync_journaled(self, logs: Sequence[FlushedLog]) -> None:
        """Sync these logs' records that are durable only in a journal, which stays in use. Raises OSError.

        The latest call is served first, so that a truncation does not wait for a whole checkpoint.
        """
        if logs and not self.failed:
            synced = {log: self._journaled.get(log) or self._loop.create_future() for log in logs}
            self._journaled = synced | self._journaled
            self._arm()
            await asyncio.wait(synced.values())
        if self._failure is not None:
            raise self._failure

    def wrote_behind(self, log: FlushedLog, size: int) -> None:
        """Count an append of `size` bytes to a `durability=os` log, and flush if enough bytes have
        accumulated.
        """
        for each in self.backlog.add(log, size):
            self.request(each, unhurried=True)

    def retry(self) -> None:
        """Retry the flushes that could not be prepared for lack of space or file descriptors."""
        if self._waiting and not self.failed:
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
        if self._running:
            self._forgotten.add(log)
        self.after_flush(then)

    def after_flush(self, then: Callable[[], None]) -> None:
        """Call `then` once the running flush, if any, has succeeded or failed."""
        if self._running:
            self._after_flush.append(then)
        else:
            then()

    async def barrier(self) -> None:
        """Wait until the running flush, if any, has succeeded or failed."""
        ended: asyncio.Future[None] = self._loop.create_future()
        self.after_flush(partial(wake, ended))
        await ended

    async def settle(self) -> None:
        """Wait until all requested flushes have finished, or until one fails.

        This does not wait for flushes that were postponed for lack of disk space or file descriptors.
        """
        if self._armed or self._running:
            settled = self._loop.create_future()
            self._settled.append(settled)
            await settled

    def _arm(self) -> None:
        if not self._armed and not self._running:
            self._armed = True
            self._loop.call_soon(self._begin)

    def _begin(self) -> None:
        self._armed = False
        try:
            flushing, journaled = self._capture_next(), self._capture_journaled()
        except Exception as error:  # otherwise all waiters would hang
            self._fail(error)
            return
        if not flushing and not journaled:
            self._notify_flush_ended()
            self._notify_settled()
            return
        self._flushing, self._running = flushing, True
        self._timer.begin()
        shares = self._share_out([*flushing.values(), *journaled.values()])
        self._carry_out(shares, partial(self._finish, journaled))

    def _share_out(self, targets: Sequence[FlushTarget]) -> list[Share]:
        """Divide the work among threads. No file goes to two, because only one would be told of an error."""
        names, self._new_names = self._new_names, {}
        files = list({file: None for target in targets for file in target.files})
        directories = list({path: None for target in targets for path in target.directories} | names)
        unread = [each for target in targets for each in target.unread]
        count = min(len(self._workers), -(-(len(files) + len(directories)) // SYNCS_PER_THREAD) or 1)
        return [Share(files[at::count], directories[at::count], unread[at::count]) for at in range(count)]

    def _carry_out(self, shares: Sequence[Share], finish: Callable[[], None]) -> None:
        """Run the shares concurrently, and call `finish` if all succeed."""
        running = {
            worker.run(partial(share.carry_out, self._disk)): share
            for worker, share in zip(self._workers, shares, strict=False)
        }
        unfinished = set(running)

        def ended(one: asyncio.Future[None]) -> None:
            unfinished.remove(one)
            if unfinished or any(each.cancelled() for each in running):  # the loop itself is torn down
                return
            errors = {each: error for each in running if (error := each.exception()) is not None}
            fatal = [each for each in errors.values() if getattr(each, "errno", 0) not in OUT_OF_DESCRIPTORS]
            if fatal:
                self._fail(fatal[0])
            elif errors:
                self._observer.flush_lacks_descriptors()
                self._loop.call_later(RETRY_S, self._carry_out, [running[each] for each in errors], finish)
            else:
                finish()

        for each in running:
            each.add_done_callback(ended)

    def _capture_next(self) -> _Targets:
        """Choose the logs for the next flush, and collect the files that each needs synced.

        Low-priority logs are chosen only if no other log is ready. A log that is passed over gets normal
        priority for the following flush.
        """
        waiting, self._waiting = self._waiting, {}
        if len(waiting) <= LOGS_PER_FLUSH and not any(waiting.values()):
            return self._capture(waiting)
        captured: _Targets = {}
        for turn in (False, True):
            logs = [log for log, unhurried in waiting.items() if unhurried is turn]
            if captured:
                self._waiting |= dict.fromkeys(logs, False)
            else:
                captured = self._capture(logs[:LOGS_PER_FLUSH])
                self._waiting |= dict.fromkeys(logs[LOGS_PER_FLUSH:], False)
        return captured

    def _capture(self, logs: Iterable[FlushedLog]) -> _Targets:
        captured = {}
        for log in logs:
            try:
                captured[log] = log.flush_target()
                self.backlog.begin(log)
            except OSError as error:
                if error.errno in OUT_OF_SPACE:
                    self._observer.flush_lacks_room()
                elif error.errno not in OUT_OF_DESCRIPTORS:
                    raise
                self._waiting[log] = False
        return captured

    def _capture_journaled(self) -> _Targets:
        captured: _Targets = {}
        while self._journaled and not captured:
            for log in list(islice(self._journaled, JOURNALED_LOGS_PER_FLUSH)):
                self._after_flush.append(partial(wake, self._journaled.pop(log)))
                if (target := log.journaled_target()) is not None:
                    captured[log] = target
                    self.backlog.begin(log)  # its topic may have had durability `os` before
        return captured

    def _finish(self, journaled: _Targets) -> None:
        flushing, self._flushing, self._running = self._flushing, {}, False
        self._timer.end()
        self.backlog.end()
        for log, target in journaled.items():
            log.synced(target.end_offset)
        self._publish(flushing)
        self._notify_flush_ended()
        if self._waiting or self._journaled:
            self._arm()
        else:
            self._notify_settled()

    def _publish(self, flushed: _Targets) -> None:
        for log, target in flushed.items():
            try:
                log.flushed(target.end_offset)
                log.owner.log_advanced()
            except Exception:
                # An error in one partition must not keep the others from learning that their data is durable.
                _logger.exception("the flush succeeded, but updating %r afterwards failed", log)
            if log.needs_flush and log not in self._forgotten:
                self._waiting[log] = False

    def _fail(self, error: BaseException) -> None:
        if not isinstance(error, OSError):
            _logger.error("unexpected error during flush", exc_info=error)
            error = OSError(errno.EIO, repr(error))
        self._failure, self._flushing, self._running = error, {}, False
        self._timer.abandon()
        self._waiting.clear()
        self._observer.flush_failed(error)
        while self._journaled:
            wake(self._journaled.popitem()[1])
        self._notify_flush_ended()
        self._notify_settled()

    def _notify_flush_ended(self) -> None:
        """Notify everything that is waiting for the running flush to end."""
        self._forgotten.clear()
        waiting, self._after_flush = self._after_flush, []
        for then in waiting:
            then()

    def _notify_settled(self) -> None:
        if self._armed:
            return
        waiting, self._settled = self._settled, []
        for settled in waiting:
            wake(settled)


def wake(waiting: asyncio.Future[None]) -> None:
    """Wake a waiter, unless it has been cancelled."""
    if not waiting.done():
        waiting.set_result(None)
