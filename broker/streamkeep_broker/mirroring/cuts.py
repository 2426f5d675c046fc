"""Truncates this broker's replicas of mirror topics when the cluster metadata requires it, as at a failover.

Such a truncation is called a *cut*. It has an offset and a leader epoch, and discards the records at and
above that offset which were written before that epoch. Every replica applies its cuts before it leads or
follows in that epoch or a later one, and then records the epoch in its directory. If the broker crashes
between those two steps, it safely repeats the truncation, because nothing has been appended since.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import Key, PartitionLog
from streamkeep_broker.mirroring.state import PartitionMirror
from streamkeep_common.errors import CorruptLogError, StreamkeepError
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import cancel_and_wait, run_watched
from streamkeep_proto.v1.metadata_pb2 import (
    CUT_RESTART,
    CUT_TAIL,
    MirrorCut,
)

RETRY_S = 1.0
"""The delay before a mirror's truncation is tried again after an error such as a full disk."""

TRUNCATION_POLL_S = 0.01

_logger = logging.getLogger(__name__)


class Replica(Protocol):
    """The parts of a `Partition` that are needed to truncate a mirror's log."""

    log: PartitionLog
    is_truncating: bool


class Cutter:
    """Truncates the logs of mirror topics in the background, when the cluster metadata requires it.

    `on_end` is called with the topic id and partition number after each attempt, successful or not.
    """

    def __init__(
        self,
        logs: LogManager,
        *,
        clock: Clock,
        on_end: Callable[[Key], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._logs = logs
        self._clock = clock
        self._on_end = on_end
        self._on_failure = on_failure
        self._in_progress: dict[PartitionLog, asyncio.Task[None]] = {}

    def is_due(self, log: PartitionLog, mirror: PartitionMirror) -> bool:
        """Return whether a mirror topic's log must be prepared before its replica may lead or follow.

        It must if the cluster metadata requires a truncation (a *cut*) that is not yet recorded on disk as
        done. It also must if the log's directory has not yet been marked as belonging to a mirror.
        """
        if log in self._in_progress:
            return True
        if log.cut_epoch is None:
            return bool(mirror.cuts) or mirror.is_mirror
        return bool(mirror.cuts) and mirror.cuts[-1].leader_epoch > log.cut_epoch

    def begin(self, replica: Replica, cuts: Sequence[MirrorCut]) -> None:
        """Start applying the truncations (cuts) to the replica's log, unless that is already in progress.

        The replica must be neither leading nor following.
        """
        log = replica.log
        if log not in self._in_progress and not log.defects and self._is_usable(log):
            task = self._in_progress[log] = run_watched(self._cut(replica, cuts), self._on_failure)
            task.add_done_callback(partial(self._ended, log))

    async def stop(self) -> None:
        """Cancel the mirror truncations that are in progress. The broker's next start repeats them."""
        await cancel_and_wait(*self._in_progress.values())

    async def _cut(self, replica: Replica, cuts: Sequence[MirrorCut]) -> None:
        log = replica.log
        while replica.is_truncating:  # a truncation for the previous leader may still move the log end
            await self._clock.sleep(TRUNCATION_POLL_S)
        try:
            for cut in cuts:
                # A log that has reached the cut's epoch has applied the cut, even if the epoch was not saved.
                is_new = cut.leader_epoch > max(log.cut_epoch or 0, log.leader_epochs.latest)
                if is_new and self._is_usable(log):
                    await apply_cut(self._logs, log, cut)
            if self._is_usable(log):
                await self._logs.record_cut(log, cuts[-1].leader_epoch if cuts else 0)
        except StreamkeepError as error:
            _logger.error("could not truncate mirror partition %s, will retry: %s", log.name, error)
            if isinstance(error, CorruptLogError):
                log.owner.log_damaged(error.message)
            await self._clock.sleep(RETRY_S)

    def _is_usable(self, log: PartitionLog) -> bool:
        """Return whether the broker still has the log, in a directory that is online."""
        return self._logs.get(*log.key) is log and not self._logs.directory_of(log).is_offline

    def _ended(self, log: PartitionLog, task: asyncio.Task[None]) -> None:
        del self._in_progress[log]
        if not task.cancelled() and task.exception() is None:
            self._on_end(log.key)


async def apply_cut(logs: LogManager, log: PartitionLog, cut: MirrorCut) -> None:
    """Truncate a mirror's log to the offset in `cut`, as the cluster metadata requires.

    Call this only while the log has no records from the cut's leader epoch or later. The log is emptied
    instead if it was compacted beyond that offset, or if the cut's kind is CUT_RESTART. Raises the errors of
    `LogManager.truncate`.
    """
    if log.log_end_offset == cut.offset and (cut.kind != CUT_RESTART or not log.size_bytes):
        return
    if log.log_end_offset < cut.offset and cut.kind != CUT_RESTART:
        return
    _logger.info("truncating mirror %r to offset %d for leader epoch %d", log, cut.offset, cut.leader_epoch)
    if cut.kind == CUT_RESTART or cut.offset < log.log_start_offset:
        await logs.truncate_fully(log, cut.offset)
    else:
        await logs.truncate(log, cut.offset, keeps_copied=cut.kind == CUT_TAIL)
