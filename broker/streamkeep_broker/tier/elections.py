"""Makes an elected replica's log agree with the partition's pointer before it accepts a write.

They can differ after an unclean election, or after a power cut with `durability=os`. The tier wins, because
its records were committed and may have been read.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import Key, PartitionLog
from streamkeep_broker.log.producers.producer_snapshot import encode_snapshot
from streamkeep_broker.log.producers.producer_states import ProducerStates
from streamkeep_broker.log.producers.transaction_states import OpenTransaction
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.records.frame import stamp
from streamkeep_common.records.markers import marker_batch
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import cancel_and_wait, run_watched
from streamkeep_proto.v1.metadata_pb2 import TierOutcome, TierRecord

RETRY_S = 1.0
TRUNCATION_POLL_S = 0.01

_logger = logging.getLogger(__name__)


def contradicts(log: PartitionLog, pointer: TierRecord) -> bool:
    """Return whether the log lacks the tier's last record, or has another one in its place."""
    if log.log_end_offset < pointer.end_offset:
        return True
    if log.log_start_offset >= pointer.end_offset:  # it has forgotten the epoch before its start
        has_records = log.log_end_offset > log.log_start_offset
        return has_records and 0 < log.leader_epochs.at(log.log_start_offset) < pointer.last_epoch
    return pointer.last_epoch not in (0, log.leader_epochs.at(pointer.end_offset - 1))


def leaves_gap(log: PartitionLog, pointer: TierRecord) -> bool:
    """Return whether there are offsets between the tier's records and the log's."""
    return pointer.start_offset < pointer.end_offset < log.log_start_offset


def lost_markers(log: PartitionLog, pointer: TierRecord) -> list[TierOutcome]:
    """Return the transactions whose outcome the tier has recorded, but which are still open in the log."""
    if log.is_mirror:  # its link copies the markers again
        return []
    still_open = log.transactions.open
    return [
        each
        for each in pointer.outcomes
        if each.producer_id in still_open and still_open[each.producer_id].first_offset < pointer.end_offset
    ]


class Takeovers:
    """Repairs the logs of elected replicas in the background. `on_end` is called after each attempt."""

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

    def is_busy(self, log: PartitionLog) -> bool:
        """Return whether the log is being repaired, in which case it may neither lead nor follow."""
        return log in self._in_progress

    def is_due(self, tier: PartitionTier) -> bool:
        """Return whether an elected replica must wait for `begin`."""
        log, pointer = tier.log, tier.pointer
        if not tier.serves or not tier.is_settled:
            return False
        is_changing = tier.replica.is_truncating or log.is_suspended
        return is_changing or contradicts(log, pointer) or bool(lost_markers(log, pointer))

    def begin(self, tier: PartitionTier) -> None:
        log = tier.log
        if log not in self._in_progress and self._is_usable(log):
            work = self._repair(tier, tier.replica.leader_epoch)
            task = self._in_progress[log] = run_watched(work, self._on_failure)
            task.add_done_callback(partial(self._ended, log))

    async def stop(self) -> None:
        await cancel_and_wait(*self._in_progress.values())

    async def _repair(self, tier: PartitionTier, leader_epoch: int) -> None:
        log, pointer = tier.log, tier.pointer
        if tier.replica.is_truncating or log.is_suspended:  # judge the log once it has stopped changing
            await self._clock.sleep(TRUNCATION_POLL_S)
            return
        try:
            if not self._is_usable(log) or tier.replica.leader_epoch != leader_epoch:
                return
            if contradicts(log, pointer):
                _logger.warning(
                    "%r does not continue its records in the bucket, which end at offset %d: it restarts "
                    "there, and later records may be lost",
                    log,
                    pointer.end_offset,
                )
                await self._logs.truncate_fully(log, pointer.end_offset, snapshot=self._snapshot(pointer))
            else:
                for outcome in lost_markers(log, pointer):
                    self._write_marker(log, outcome, leader_epoch)
        except StreamkeepError as error:
            _logger.error("could not make %s continue its records in the bucket: %s", log.name, error)
            await self._clock.sleep(RETRY_S)

    def _snapshot(self, pointer: TierRecord) -> bytes:
        """Return a producer snapshot in which the transactions that cross the tier's end are open."""
        states = ProducerStates()
        states.transactions.markers_end = pointer.markers_end
        for each in sorted(pointer.outcomes, key=lambda outcome: outcome.first_offset):
            begun = OpenTransaction(each.producer_epoch, each.first_offset, self._clock.now_ms())
            states.transactions.open[each.producer_id] = begun
        return encode_snapshot(states, pointer.end_offset)

    def _write_marker(self, log: PartitionLog, outcome: TierOutcome, leader_epoch: int) -> None:
        now_ms, end_offset = self._clock.now_ms(), log.log_end_offset
        epoch = log.transactions.open[outcome.producer_id].producer_epoch + 1
        batch = marker_batch(outcome.producer_id, epoch, commit=not outcome.is_aborted, now_ms=now_ms)
        header = stamp(
            batch,
            batch.records,
            base_offset=end_offset,
            leader_epoch=leader_epoch,
            append_time_ms=now_ms,
            log_append_time=False,
        )
        self._logs.append_frames(
            log,
            header + batch.records,
            previous_end_offset=end_offset,
            leader_epoch=leader_epoch,
            uses_reserve=True,
        )
        self._logs.request_flush(log)

    def _is_usable(self, log: PartitionLog) -> bool:
        is_kept = self._logs.get(*log.key) is log
        return is_kept and not log.defects and not self._logs.directory_of(log).is_offline

    def _ended(self, log: PartitionLog, task: asyncio.Task[None]) -> None:
        del self._in_progress[log]
        if not task.cancelled() and task.exception() is None:
            self._on_end(log.key)
