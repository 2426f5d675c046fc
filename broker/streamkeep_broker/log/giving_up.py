"""Frees a filling log directory of records that only wait for known readers. `filling.py` chooses them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from streamkeep_broker.log.directories.open_directory import LOGS_PER_TURN, OpenDirectory
from streamkeep_broker.log.filling import GivenUp, Overdue, choose_given_up
from streamkeep_broker.log.partition_log import PartitionLog, UpdateProgress
from streamkeep_broker.log.retention_clock import RetentionClock

INQUIRY_S = 1.0
"""How long a filling disk waits to hear where the readers are. Without an answer, age alone decides."""

_logger = logging.getLogger(__name__)


@dataclass(kw_only=True)
class GivingUp:
    """`delete_unneeded` applies retention to some logs of a directory, even if this broker only follows."""

    retention_clock: RetentionClock
    update_progress: UpdateProgress
    delete_unneeded: Callable[[OpenDirectory, Sequence[PartitionLog]], Awaitable[object]]

    async def note_topic_minimums(self, log_dir: OpenDirectory) -> None:
        """Tell the directory how much free space its topics ask for, as far as waiting can take that away.

        A topic that would refuse producers even if nothing waited must not cost the others their records.
        """
        directory = log_dir.directory
        minimums = {each.settings.min_free_bytes for each in log_dir.logs.values()}
        overdue = await self._overdue(log_dir) if max(minimums, default=0) > directory.free_bytes else {}
        attainable_bytes = directory.free_bytes + sum(it.size for each in overdue.values() for it in each)
        directory.topic_min_free_bytes = max((it for it in minimums if it <= attainable_bytes), default=0)

    async def make_room(self, log_dir: OpenDirectory) -> None:
        """Delete overdue records until the directory is no longer filling, or has none left."""
        # Records whose waiting has just ended are deleted, but their files may still take the space.
        await log_dir.removals.carry_out(is_urgent=True)
        waiting = list(await self._overdue(log_dir))
        if not waiting:
            return
        if log_dir.journal is not None:
            log_dir.journal.begin_checkpoint()  # retention waits until a segment is synced
        if unknown := [log for log in waiting if not log.progress.is_fresh()]:
            with suppress(TimeoutError):
                async with asyncio.timeout(INQUIRY_S):
                    await self.update_progress(unknown)
        # No reader should lose a record for space that the next check would have freed anyway.
        await self._free(log_dir, [log for log in log_dir.logs.values() if log.owner.leads])
        ends = choose_given_up(await self._overdue(log_dir), log_dir.directory.shortage_bytes)
        for log, end_offset in ends.items():
            # A mirror's source may be waiting for readers that are unknown here.
            if end_offset > max(0 if log.is_mirror else log.awaited_from, log.owner.uploaded_end):
                self._give_up(log, end_offset, log_dir)
            log.owner.free_disk(end_offset)
        await self._free(log_dir, list(ends))

    async def _overdue(self, log_dir: OpenDirectory) -> dict[PartitionLog, list[Overdue]]:
        found = {}
        for number, log in enumerate(list(log_dir.logs.values()), start=1):
            if log.settings.records_wait and _waits_on_disk(log):
                now_ms = self.retention_clock.expiry_time_ms(log.settings.retention_ms)
                try:
                    await log_dir.read_times(log, now_ms)
                    if log_dir.logs.get(log.path.name) is log and (segments := log.overdue_segments(now_ms)):
                        found[log] = segments
                except OSError as error:  # keep freeing the space of the other logs
                    _logger.error("could not read the age of %r: %s", log, error)
            if number % LOGS_PER_TURN == 0:
                await asyncio.sleep(0)
        return found

    async def _free(self, log_dir: OpenDirectory, logs: Sequence[PartitionLog]) -> None:
        await self.delete_unneeded(log_dir, logs)
        await log_dir.removals.carry_out(is_urgent=True)

    def _give_up(self, log: PartitionLog, end_offset: int, log_dir: OpenDirectory) -> None:
        # A log that was truncated meanwhile must not skip the wait for offsets that it uses again.
        log.given_up = GivenUp(min(end_offset, log.high_watermark), self.retention_clock.now_ms())
        _logger.warning(
            "%s is filling, so this replica of %s stops waiting for readers below offset %d",
            log_dir.path,
            log.name,
            end_offset,
        )


def _waits_on_disk(log: PartitionLog) -> bool:
    """Return whether it is waiting that keeps the log's overdue segments, and not a backup or a restore."""
    return (log.tiered is not None or not log.keeps_segments) and not log.owner.is_being_restored
