"""Operations that change a log's existing data: truncation, quarantine and segment swaps.

Quarantine moves a damaged log's files aside, and a swap replaces segments with the output of compaction.
Truncation and quarantine reuse crash recovery: appends are suspended, the log's checkpointed offsets are
lowered, a worker thread changes the files, and the log is then recovered from those files. Each log runs one
operation at a time. An operation that has begun continues even if its caller is cancelled.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Protocol, TypeVar

from streamkeep_broker.log.compaction.cleaning import CleanedSegment
from streamkeep_broker.log.compaction.extent import write_extent
from streamkeep_broker.log.compaction.replacement import (
    Replacement,
    carry_out,
    cleaned_path,
    discard_cleaned,
    finish_replacement,
    order_replacement,
    withdraw_order,
)
from streamkeep_broker.log.cut_epoch import write_cut_epoch
from streamkeep_broker.log.directories.open_directory import OpenDirectory, checkpoint_of
from streamkeep_broker.log.directories.partition_name import DAMAGED_SUFFIX
from streamkeep_broker.log.full_truncation import order_full_truncation
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.recovery.cached_pages import drop_unsealed_pages
from streamkeep_broker.log.recovery.checkpoints import BEGINNING, Checkpoint
from streamkeep_broker.log.recovery.recovery import RecoveredLog
from streamkeep_broker.log.segment.file_cache import CachedFile
from streamkeep_broker.log.segment.files import LOG_SUFFIX, UNREADABLE
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.log.truncation import TruncationPoint, find_truncation_point, truncate_segments
from streamkeep_common.errors import CorruptLogError, OffsetOutOfRangeError, StorageFailedError
from streamkeep_common.seams import Clock, Disk
from streamkeep_common.settings import TopicSettings
from streamkeep_common.tasks import cancel_and_wait

RETRY_S = 1.0
"""The delay before retrying after a transient error, such as a full disk."""

T = TypeVar("T")

_logger = logging.getLogger(__name__)


class Recover(Protocol):
    """A function that recovers a log that was not closed cleanly. Blocking. Raises OSError."""

    def __call__(self, settings: TopicSettings, path: Path, checkpoint: Checkpoint) -> RecoveredLog: ...


class LogRebuilder:
    """Truncates and quarantines logs and replaces their segments, one operation at a time per log."""

    def __init__(self, *, disk: Disk, clock: Clock, recover: Recover) -> None:
        self._disk = disk
        self._clock = clock
        self._recover = recover
        self._running: dict[PartitionLog, asyncio.Task[None]] = {}

    async def truncate(
        self, log_dir: OpenDirectory, log: PartitionLog, offset: int, *, keeps_copied: bool
    ) -> None:
        """Truncate the log so that no batch extends past `offset`. See `LogManager.truncate`."""
        await self._carry_out(
            log_dir, log, partial(self._truncate, log_dir, log, offset, keeps_copied=keeps_copied)
        )

    async def truncate_fully(
        self, log_dir: OpenDirectory, log: PartitionLog, offset: int, snapshot: bytes = b""
    ) -> None:
        """Discard the whole log and restart it, empty, at `offset`. See `LogManager.truncate_fully`."""
        await self._carry_out(log_dir, log, partial(self._truncate_fully, log_dir, log, offset, snapshot))

    async def record_cut(self, log_dir: OpenDirectory, log: PartitionLog, leader_epoch: int) -> None:
        """Durably record that a mirror topic's log has done the truncation required in `leader_epoch`."""
        await self._carry_out(log_dir, log, partial(self._record_cut, log_dir, log, leader_epoch))

    async def quarantine(self, log_dir: OpenDirectory, log: PartitionLog) -> None:
        """Move a damaged log's files aside and restart the log empty. See `LogManager.quarantine`."""
        work = partial(_quarantine_files, self._disk, log_dir, log)
        await self._carry_out(log_dir, log, partial(self._rebuild, log_dir, log, BEGINNING, work))

    async def replace_segments(
        self, log_dir: OpenDirectory, log: PartitionLog, cleaned: CleanedSegment, replaced: Sequence[Segment]
    ) -> None:
        """Replace the segments in `replaced` with `cleaned`, the segment that compaction made from them.

        Raises DiskFullError or StorageFailedError, and the log is then unchanged. StorageFailedError is also
        raised if the segments have changed since compaction read them.
        """
        await self._carry_out(log_dir, log, partial(self._replace_segments, log_dir, log, cleaned, replaced))

    async def recover_with(
        self, log_dir: OpenDirectory, log: PartitionLog, mended: Sequence[CleanedSegment]
    ) -> None:
        """Swap mended segments into a log that has defects, and recover it. See `LogManager.recover_with`."""
        await self._carry_out(log_dir, log, partial(self._recover_with, log_dir, log, mended))

    async def _recover_with(
        self, log_dir: OpenDirectory, log: PartitionLog, mended: Sequence[CleanedSegment]
    ) -> None:
        if not log.defects:  # only a quarantine can have changed such a log
            raise StorageFailedError(f"{log!r} has changed since it was found damaged")
        work = partial(_swap_in_mended, self._disk, log, mended)
        await self._rebuild(log_dir, log, checkpoint_of(log), work)

    async def mark_dirty(self, log_dir: OpenDirectory, log: PartitionLog, offset: int) -> None:
        """Durably lower the log's `cleaned_end`. See `LogManager.mark_dirty`."""
        await self._carry_out(log_dir, log, partial(self._mark_dirty, log_dir, log, offset))

    async def _mark_dirty(self, log_dir: OpenDirectory, log: PartitionLog, offset: int) -> None:
        cleaned_end = min(log.compacted.cleaned_end, offset)
        write = partial(write_extent, self._disk, log.path, log.compacted._replace(cleaned_end=cleaned_end))
        try:
            await log_dir.volume.run_blocking(write)
        except OSError as error:
            raise log_dir.write_failed(error) from error
        log.compacted = log.compacted._replace(cleaned_end=cleaned_end)

    async def discard_cleaned(self, log_dir: OpenDirectory, log: PartitionLog) -> None:
        """Delete the temporary files of an abandoned compaction.

        If that fails, the broker deletes them at its next start.
        """
        await self._carry_out(log_dir, log, partial(self._discard_cleaned, log_dir, log))

    async def _discard_cleaned(self, log_dir: OpenDirectory, log: PartitionLog) -> None:
        try:
            await log_dir.volume.run_blocking(partial(discard_cleaned, self._disk, log.path))
        except OSError as error:
            _logger.warning(
                "could not remove temporary compaction files in %s; the next start removes them: %s",
                log.path,
                error,
            )

    def after(self, log: PartitionLog, then: Callable[[], None]) -> None:
        """Call `then` once the truncation, quarantine or segment swap that is running on the log has ended.

        If none is running, `then` is called immediately.
        """
        task = self._running.get(log)
        if task is None:
            then()
        else:
            task.add_done_callback(lambda _: then())

    async def stop(self) -> None:
        """Cancel all running truncations, quarantines and segment swaps.

        Log recovery at the next start handles any files that they leave half changed.
        """
        await cancel_and_wait(*self._running.values())

    # --- one change at a time ---

    async def _carry_out(
        self, log_dir: OpenDirectory, log: PartitionLog, change: Callable[[], Coroutine[Any, Any, None]]
    ) -> None:
        while (before := self._running.get(log)) is not None:
            await asyncio.wait([before])
        if log_dir.logs.get(log.path.name) is not log:
            raise StorageFailedError(f"{log!r} was removed from this broker, so it can no longer be changed")
        task = self._running[log] = asyncio.ensure_future(change())
        task.add_done_callback(partial(self._ended, log))
        await asyncio.shield(task)

    def _ended(self, log: PartitionLog, task: asyncio.Task[None]) -> None:
        del self._running[log]
        if not task.cancelled() and (error := task.exception()) is not None:
            # Log the error here, because the caller may have been cancelled.
            _logger.error("a truncation, quarantine or segment replacement of %r failed: %s", log, error)

    # --- the changes ---

    async def _truncate(
        self, log_dir: OpenDirectory, log: PartitionLog, offset: int, *, keeps_copied: bool
    ) -> None:
        log.check_no_defects()
        if offset < log.log_start_offset:  # retention may have advanced it while this call waited
            raise OffsetOutOfRangeError(f"cannot truncate {log!r} to offset {offset}, below its log start")
        if offset >= log.log_end_offset:
            return
        cut = await self._find_truncation_point(log_dir, log, offset)
        _warn_of_loss(log, cut.end_offset)
        if cut.end_offset < (log.compacted.cleaned_end if keeps_copied else log.compacted.compacted_end):
            # This happens only after an unclean election or a mirror's failover. The truncated records
            # superseded older ones that compaction has already removed, so the rest would be incomplete.
            await self._truncate_fully(log_dir, log, log.log_start_offset)
            return
        lowered = Checkpoint._make(min(known, cut.end_offset) for known in checkpoint_of(log))
        await self._rebuild(log_dir, log, lowered, partial(_truncate_segments, self._disk, log, cut))

    async def _find_truncation_point(
        self, log_dir: OpenDirectory, log: PartitionLog, offset: int
    ) -> TruncationPoint:
        log.suspend(checkpoint_of(log))
        interval_bytes = log.settings.index_interval_bytes
        find = partial(find_truncation_point, self._disk, log.segments, offset, interval_bytes=interval_bytes)
        try:
            return await log_dir.volume.run_blocking(find)
        except CorruptLogError:
            log.cancel_suspension()
            raise
        except OSError as error:
            log.cancel_suspension()
            if error.errno in UNREADABLE:  # fail only this replica, not the whole disk
                raise CorruptLogError(f"{log.path} cannot be read: {error}") from error
            raise log_dir.write_failed(error) from error

    async def _truncate_fully(
        self, log_dir: OpenDirectory, log: PartitionLog, offset: int, snapshot: bytes = b""
    ) -> None:
        if offset < log.log_start_offset:
            await self._sync_names(log_dir, log)
        lowered = Checkpoint(min(log.log_start_offset, offset), 0, 0)
        await self._rebuild(
            log_dir, log, lowered, partial(_order_full_truncation, self._disk, log, offset, snapshot)
        )

    async def _record_cut(self, log_dir: OpenDirectory, log: PartitionLog, leader_epoch: int) -> None:
        try:
            await log_dir.volume.run_blocking(partial(write_cut_epoch, self._disk, log.path, leader_epoch))
        except OSError as error:
            raise log_dir.write_failed(error) from error
        log.cut_epoch = leader_epoch

    async def _sync_names(self, log_dir: OpenDirectory, log: PartitionLog) -> None:
        """Make earlier segment deletions durable before the log start offset is lowered.

        Otherwise a crash could bring back some of the deleted segments and leave a gap in the log.
        """
        try:
            await log_dir.volume.run_blocking(partial(self._disk.sync_directory, log.path))
        except OSError as error:
            raise log_dir.write_failed(error) from error

    async def _replace_segments(
        self, log_dir: OpenDirectory, log: PartitionLog, cleaned: CleanedSegment, replaced: Sequence[Segment]
    ) -> None:
        log_dir.directory.check_readable()
        if not log.still_has(replaced):
            raise StorageFailedError(f"{log!r} has changed since compaction read it")
        log.cleaning.is_swapping = True
        try:
            await self._swap(log_dir, log, cleaned)
        finally:
            log.cleaning.is_swapping = False

    async def _swap(self, log_dir: OpenDirectory, log: PartitionLog, cleaned: CleanedSegment) -> None:
        extent = log.compacted.merged(cleaned.extent)
        replacement = Replacement(cleaned.base_offsets[0], cleaned.end_offset, extent)
        order = partial(order_replacement, self._disk, log.path, replacement, size=cleaned.size)
        try:
            await log_dir.volume.run_blocking(order)
        except OSError as error:
            failure = log_dir.write_failed(error)
            await self._retry(log_dir, partial(withdraw_order, self._disk, log.path))
            raise failure from error
        compacted = log.replace_segments(cleaned)
        assert isinstance(compacted.file, CachedFile), "logs open their files through the cache"
        rename = partial(_rename, self._disk, compacted.file)
        await self._retry(log_dir, partial(carry_out, self._disk, log.path, replacement, rename=rename))

    # --- steps that the changes share ---

    async def _rebuild(
        self, log_dir: OpenDirectory, log: PartitionLog, lowered: Checkpoint, work: Callable[[], None]
    ) -> None:
        log_dir.directory.check_readable()
        log.suspend(lowered)
        await log_dir.withdraw(log)
        await self._lower_checkpoint(log_dir, log)
        log.cancel_pending_removals()
        distrust = partial(_drop_pages, self._disk, log.path)  # what failed may have been a write-back
        await self._retry(log_dir, work, after_failure=distrust)
        log.close_files()
        recover = partial(self._recover, log.settings, log.path, lowered)
        recovered = await self._retry(log_dir, recover, after_failure=distrust)
        for note in recovered.notes:
            _logger.warning("%s", note)
        log.resume(recovered)
        log_dir.flush_if_needed(log)

    async def _lower_checkpoint(self, log_dir: OpenDirectory, log: PartitionLog) -> None:
        try:
            await log_dir.write_checkpoint()
        except OSError as error:
            log.cancel_suspension()
            raise log_dir.write_failed(error) from error

    async def _retry(
        self,
        log_dir: OpenDirectory,
        work: Callable[[], T],
        *,
        after_failure: Callable[[], None] | None = None,
    ) -> T:
        """Run `work` on a worker thread, and retry after each OSError until the log directory goes offline.

        Giving up earlier would leave the log's files half changed. `after_failure` runs before each retry.
        """
        has_failed = False
        while True:
            try:
                if has_failed and after_failure is not None:
                    await log_dir.volume.run_blocking(after_failure)
                return await log_dir.volume.run_blocking(work)
            except OSError as error:
                has_failed, failure = True, log_dir.write_failed(error)
                if log_dir.directory.is_offline:
                    raise failure from error
            await self._clock.sleep(RETRY_S)


def _drop_pages(disk: Disk, path: Path) -> None:
    if disk.exists(path):  # a quarantine may have moved it already
        drop_unsealed_pages(disk, path)


def _rename(disk: Disk, file: CachedFile, _source: Path, target: Path) -> None:
    file.rename(disk, target)


def _warn_of_loss(log: PartitionLog, end_offset: int) -> None:
    lost = log.high_watermark - end_offset
    if lost > 0 and not log.is_mirror:  # a mirror's records are saved before they are truncated
        _logger.warning(
            "truncating %s to offset %d, below its high watermark: up to %d acknowledged records are lost",
            log.name,
            end_offset,
            lost,
        )


def _swap_in_mended(disk: Disk, log: PartitionLog, mended: Sequence[CleanedSegment]) -> None:
    """This may be repeated after a failure. A segment whose file is gone has been swapped in already."""
    finish_replacement(disk, log.path)
    extent = log.compacted
    for each in mended:
        extent = extent.merged(each.extent)
        replacement = Replacement(each.base_offsets[0], each.end_offset, extent)
        if disk.exists(cleaned_path(log.path, replacement.base_offset, LOG_SUFFIX)):
            order_replacement(disk, log.path, replacement, size=each.size)
            carry_out(disk, log.path, replacement, rename=disk.rename)


def _truncate_segments(disk: Disk, log: PartitionLog, cut: TruncationPoint) -> None:
    truncate_segments(disk, log.segments, cut, synced_end_offset=log.synced_end_offset)


def _order_full_truncation(disk: Disk, log: PartitionLog, offset: int, snapshot: bytes) -> None:
    order_full_truncation(disk, log.path, offset, snapshot)


def _quarantine_files(disk: Disk, log_dir: OpenDirectory, log: PartitionLog) -> None:
    if disk.exists(log.path):
        kept = log_dir.free_name(log.path.name, DAMAGED_SUFFIX)
        disk.rename(log.path, kept)
        disk.sync_directory(log_dir.path)
        _logger.warning("%r is damaged; its files are kept in %s", log, kept)
    disk.make_directories(log.path)
    disk.sync_directory(log_dir.path)
