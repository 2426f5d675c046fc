"""Compacts a broker's logs one at a time, starting with the log that has the highest dirty ratio.

This module decides when and how far to compact, and installs the new segments. A child process does the
reading and writing (see `heavy_work`). Every replica compacts independently, so replicas differ in their
bytes but have the same last record for each key.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

from streamkeep_broker.log.background.due import (
    NO_BOUND,
    WORTHWHILE_BYTES,
    Share,
    count_cleanable,
    group_segments,
    share_of,
)
from streamkeep_broker.log.background.heavy_work import HeavyWork, WorkEndedError
from streamkeep_broker.log.background.tasks import CLEAN, DAMAGED, LOCK
from streamkeep_broker.log.compaction.backlog import BEHIND_CHECKS, BEHIND_RATIO, Backlog
from streamkeep_broker.log.compaction.cleaning import CleanedSegment, CleaningTask
from streamkeep_broker.log.compaction.segment_frames import file_of
from streamkeep_broker.log.directories.directory import LogDirectory
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.retention import NOTHING_NEEDED
from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_common.errors import DiskFullError, StorageFailedError, StreamkeepError
from streamkeep_common.records import unpack_header
from streamkeep_common.records.markers import AbortedBatches
from streamkeep_common.seams import Clock
from streamkeep_common.settings import BrokerSettings
from streamkeep_common.tasks import cancel_and_wait

BATCHES_PER_TURN = 100
"""How many markers and aborted batches the cleaner reads before it lets other tasks run."""

_logger = logging.getLogger(__name__)


class Logs(Protocol):
    """The methods of `LogManager` that compaction uses to list logs and replace their segments."""

    def __iter__(self) -> Iterator[PartitionLog]: ...

    def request_flush(self, log: PartitionLog, *, unhurried: bool = False) -> None:
        """Schedule a flush of the log."""
        ...

    async def update_progress(self, logs: Sequence[PartitionLog]) -> None:
        """Find out how far the readers of these logs are."""
        ...

    def directory_of(self, log: PartitionLog) -> LogDirectory: ...

    def lock_of(self, log: PartitionLog) -> tuple[Path, tuple[int, ...]]:
        """Return the path and file id of the lock on the log's directory."""
        ...

    def free_bytes(self, log: PartitionLog) -> int:
        """Return the free space of the log's file system."""
        ...

    async def replace_segments(
        self, log: PartitionLog, cleaned: CleanedSegment, replaced: Sequence[Segment]
    ) -> None:
        """Replace the segments in `replaced` with the compacted segment `cleaned`. Raises StreamkeepError."""
        ...

    async def discard_cleaned(self, log: PartitionLog) -> None:
        """Delete the temporary files of an abandoned compaction of this log."""
        ...


class Due(NamedTuple):
    """A log that is due for compaction, and the segments that may be compacted."""

    log: PartitionLog
    segments: list[Segment]
    share: Share


class Passed(NamedTuple):
    """The statistics of one compaction pass."""

    removed_records: int
    read_bytes: int
    written_bytes: int


class Cleaner:
    """The log cleaner: every `compaction_check_ms`, it compacts the logs that need it.

    `on_pass` is called with the statistics of each completed compaction pass.
    """

    def __init__(
        self,
        logs: Logs,
        heavy_work: HeavyWork,
        *,
        clock: Clock,
        retention_clock: RetentionClock,
        settings: BrokerSettings,
    ) -> None:
        self._logs = logs
        self._heavy_work = heavy_work
        self._clock = clock
        self._time = retention_clock
        self._settings = settings
        self._task: asyncio.Task[None] | None = None
        self._backlogs: dict[PartitionLog, Backlog] = {}
        self.on_pass: Callable[[Passed], None] = _ignore_pass
        self.current: PartitionLog | None = None
        """The log that is being compacted."""

    def start(self) -> None:
        self._task = asyncio.create_task(self._run())

    async def stop(self) -> None:
        """Stop the cleaner. Segments that it has already replaced stay, and the rest is compacted later."""
        await cancel_and_wait(self._task)
        self._task = None

    def backlog_bytes(self, log: PartitionLog) -> int:
        """Return the log's uncompacted bytes if compaction has fallen behind in it, and otherwise 0."""
        if (backlog := self._backlogs.get(log)) is None:
            return 0
        cleaned_end = log.compacted.cleaned_end
        delay_ms = backlog.delay_s(cleaned_end, self._clock.monotonic()) * 1000
        share = share_of(log.segments, cleaned_end)
        is_late = delay_ms >= BEHIND_CHECKS * self._settings.compaction_check_ms
        return share.dirty_bytes if is_late and share.ratio >= BEHIND_RATIO else 0

    def total_backlog_bytes(self) -> int:
        """Return the uncompacted bytes of all logs in which compaction has fallen behind."""
        return sum(map(self.backlog_bytes, self._logs))

    async def _run(self) -> None:
        while True:
            await self._clock.sleep(self._settings.compaction_check_ms / 1000)
            try:
                await self.clean_due()
            except Exception:
                _logger.exception("unexpected error in the log cleaner; compaction continues")

    async def clean_due(self) -> None:
        """Compact each log that needs it, starting with the highest ratio of uncompacted bytes."""
        if self._time.has_started_behind():
            return  # tombstones would get a time by which they look expired once the clock is corrected
        due = [each for log in list(self._logs) if (each := await self.check_due(log))]
        self._backlogs = {each.log: self._backlogs.get(each.log) or Backlog() for each in due}
        for log, segments, _ in due:
            first = max(log.compacted.cleaned_end, log.log_start_offset)
            self._backlogs[log].note(range(first, segments[-1].next_offset), self._clock.monotonic())
        for each in sorted(due, key=lambda each: -each.share.ratio):
            log = each.log
            if _needs_progress(log):  # one inquiry also serves the logs that come next
                await self._logs.update_progress([it.log for it in due if _needs_progress(it.log)])
            if log.cleaning.lock.locked() or not log.still_has(each.segments):
                continue
            self.current = log
            try:
                async with log.cleaning.lock:
                    await self.clean(each)
            except (StreamkeepError, OSError) as error:
                _logger.warning("compaction of %s failed, will retry: %s", log.name, error)
            finally:
                self.current = None

    async def check_due(self, log: PartitionLog) -> Due | None:
        """Return the segments of the log that should be compacted now, or None if nothing is due.

        If the active segment holds enough uncompacted data, or has held it for too long, it is rolled so that
        a later check can compact it.
        """
        if not log.settings.compacts or log.is_compaction_held or log.defects or log.is_suspended:
            return None
        now_ms = self._time.now_ms()
        try:
            waits = log.settings.max_compaction_lag_ms != NO_BOUND and await self._has_waited(log, now_ms)
            return self._due(log, waits=waits)
        except (StreamkeepError, OSError) as error:  # keep checking the other logs
            _logger.warning("could not check whether %s needs compaction, will retry: %s", log.name, error)
            return None

    def _due(self, log: PartitionLog, *, waits: bool) -> Due | None:
        settings = log.settings
        sealed = log.sealed_segments()
        stable_offset = min(log.transactions.stable_end(log.high_watermark), log.flushed_end_offset)
        if log.backed_up_offset is not None:  # a tombstone must reach the bucket before it is dropped
            stable_offset = min(stable_offset, log.backed_up_offset)
        count = count_cleanable(
            sealed,
            log.largest_timestamp_ms,
            stable_offset=min(stable_offset, log.compaction_limit) if log.is_mirror else stable_offset,
            now_ms=self._time.expiry_time_ms(settings.min_compaction_lag_ms),
            min_compaction_lag_ms=settings.min_compaction_lag_ms,
        )
        share = share_of(sealed[:count], log.compacted.cleaned_end)
        is_dirty = share.dirty_bytes and (waits or share.ratio >= settings.min_cleanable_ratio)
        if is_dirty or (count and _has_expired_tombstones(log, self._time)):
            return Due(log, sealed[:count], share)
        whole = share_of(log.segments, log.compacted.cleaned_end)
        is_worthwhile = (
            log.segments[-1].size >= WORTHWHILE_BYTES and whole.ratio >= settings.min_cleanable_ratio
        )
        # Do not roll while older segments cannot be compacted yet, or each check would add a small segment.
        if (waits or is_worthwhile) and count == len(sealed) and log.begin_segment():
            self._logs.request_flush(log, unhurried=True)
        return None

    async def _has_waited(self, log: PartitionLog, now_ms: int) -> bool:
        """Return whether the oldest uncompacted record is older than `max_compaction_lag_ms`."""
        first_dirty_offset = max(log.compacted.cleaned_end, log.log_start_offset)
        new = [each for each in log.segments if each.next_offset > first_dirty_offset and each.size]
        return (
            bool(new) and now_ms - await log.first_timestamp_ms(new[0]) > log.settings.max_compaction_lag_ms
        )

    async def clean(self, due: Due) -> None:
        """Compact one log. Raises StreamkeepError or OSError, but keeps the segments already replaced."""
        log, began_s = due.log, self._clock.monotonic()
        if self._logs.directory_of(log).is_offline:
            return
        needed = min(
            due.share.total_bytes, max(log.settings.segment_bytes, *(each.size for each in due.segments))
        )
        if self._logs.free_bytes(log) < needed:
            raise DiskFullError(
                f"compaction needs {needed} free bytes to rewrite a segment before deleting the old one"
            )
        try:
            passed = await self._rewrite(due)
        except Exception:  # after cancellation, the next start removes the output instead
            await self._logs.discard_cleaned(log)
            raise
        self.on_pass(passed)
        _logger.info(
            "%s is compacted up to offset %d: removed %d records and kept %d of %d bytes in %.1f s",
            log.name,
            log.compacted.cleaned_end,
            passed.removed_records,
            passed.written_bytes,
            passed.read_bytes,
            self._clock.monotonic() - began_s,
        )

    async def _rewrite(self, due: Due) -> Passed:
        """Compact the log, replacing old segments with each compacted segment as soon as it is written."""
        log, remaining, began_ms = due.log, due.segments, self._time.now_ms()
        lock, lock_id = self._logs.lock_of(log)
        last_visible = await _last_visible_batch(log)
        task = replace(self._task_of(due), last_visible_offset=last_visible)
        done: list[CleanedSegment] = []
        fields = {"kind": CLEAN, "task": task.as_fields(), LOCK: [str(lock), *lock_id]}
        async with aclosing(self._heavy_work.do(fields)) as results:
            async for result in results:
                if not log.settings.compacts or log.is_compaction_held or not log.still_has(remaining):
                    raise WorkEndedError("the log's segments or cleanup_policy changed during compaction")
                if DAMAGED in result:
                    log.owner.log_damaged(result[DAMAGED])
                    raise StorageFailedError(f"compaction found damage in {log.path}: {result[DAMAGED]}")
                cleaned = CleanedSegment(**result)
                if cleaned.newly_dropped_end > log.needed_from:
                    raise WorkEndedError(
                        "a group in retain_for may now need tombstones that were to be dropped"
                    )
                count = len(cleaned.base_offsets)
                log.cleaning.may_have_tombstones |= cleaned.has_tombstones
                await self._logs.replace_segments(log, cleaned, remaining[:count])
                remaining = remaining[count:]
                done.append(cleaned)
        if task.now_ms - (log.cleaning.cleaned_at_ms or task.now_ms) >= task.delete_retention_ms:
            log.cleaning.swept_end = min(
                task.cleaned_end, task.drop_below, task.needed_from, task.awaited_from
            )
        log.cleaning.cleaned_at_ms = began_ms
        log.cleaning.may_have_tombstones = any(each.has_tombstones for each in done)
        return Passed(
            removed_records=sum(each.removed_records for each in done),
            read_bytes=sum(each.read_bytes for each in done),
            written_bytes=sum(each.size for each in done),
        )

    def _task_of(self, due: Due) -> CleaningTask:
        log, segments = due.log, due.segments
        end_offset, copied_up_to = segments[-1].next_offset, log.owner.copied_up_to()
        since_ms = partial(log.retained_since_ms, now_ms=self._time.expiry_time_ms(log.settings.retention_ms))
        groups = group_segments(segments, since_ms, log.settings)
        waits = _tombstones_wait(log) and not self._logs.directory_of(log).is_filling
        return CleaningTask(
            directory=str(log.path),
            groups=[[file_of(segment) for segment in segments[group]] for group in groups],
            cleaned_end=max(log.compacted.cleaned_end, segments[0].base_offset),
            map_bytes=self._settings.compaction_map_bytes,
            interval_bytes=log.settings.index_interval_bytes,
            now_ms=self._time.expiry_time_ms(log.settings.delete_retention_ms),
            stamp_ms=self._time.stamp_ms(),
            delete_retention_ms=log.settings.delete_retention_ms,
            drop_below=end_offset if copied_up_to is None else copied_up_to,
            needed_from=log.needed_from,
            awaited_from=log.progress.awaited_from if waits else NOTHING_NEEDED,
            last_offset=log.high_watermark - 1,
            live_producers=list(log.producers.by_id),
            aborted=log.transactions.aborted.overlapping(log.compacted.cleaned_end, end_offset),
        )


async def _last_visible_batch(log: PartitionLog) -> int:
    """Return an offset in the last batch of which a read-committed consumer gets a record, or -1."""
    offset = log.transactions.stable_end(log.high_watermark) - 1
    # Dropped markers and a mirror's skipped offsets are empty batches, which count as compacted.
    if offset >= max(log.transactions.markers_end, log.compacted.compacted_end):
        return offset
    batches = 0
    while offset >= log.log_start_offset:
        (data, _), aborted = await log.read_with_aborted(offset, max_bytes=1, end_offset=log.log_end_offset)
        if not data:
            break
        header = unpack_header(data)
        if header.record_count and header not in AbortedBatches(aborted):
            return offset
        offset, batches = header.base_offset - 1, batches + 1
        if batches % BATCHES_PER_TURN == 0:
            await asyncio.sleep(0)
    return -1


def _tombstones_wait(log: PartitionLog) -> bool:
    return log.settings.tombstones_wait and not log.owner.is_internal


def _needs_progress(log: PartitionLog) -> bool:
    """Return whether a pass would keep tombstones only because it does not know where the readers are."""
    return _tombstones_wait(log) and log.cleaning.may_have_tombstones and not log.progress.is_fresh()


def _has_expired_tombstones(log: PartitionLog, clock: RetentionClock) -> bool:
    """Return whether the log may have tombstones that are now old enough to be dropped.

    Such a log needs another compaction even if it has received no new records.
    """
    state, cleaned_end, copied_up_to = log.cleaning, log.compacted.cleaned_end, log.owner.copied_up_to()
    now_ms, retention_ms = clock.now_ms(), log.settings.delete_retention_ms
    if state.cleaned_at_ms is None or state.cleaned_at_ms > now_ms:  # or the clock has been corrected
        state.cleaned_at_ms = now_ms
    return (
        state.may_have_tombstones
        and cleaned_end > log.log_start_offset
        and clock.expiry_time_ms(retention_ms) - state.cleaned_at_ms >= retention_ms
        and (copied_up_to is None or copied_up_to >= cleaned_end)
        and (log.needed_from >= cleaned_end or log.needed_from > state.swept_end)
    )


def _ignore_pass(_passed: Passed) -> None:
    """The default `on_pass`, which does nothing."""
