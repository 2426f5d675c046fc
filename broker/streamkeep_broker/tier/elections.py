"""Makes an elected replica's log agree with the partition's pointer before it accepts a write.

They can differ after an unclean election, or after a power cut with `durability=os`. The tier wins, because
its records were committed and may have been read.
"""

from __future__ import annotations

import logging

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.producers.producer_snapshot import encode_snapshot
from streamkeep_broker.log.producers.producer_states import ProducerStates
from streamkeep_broker.log.producers.transaction_states import OpenTransaction
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.state import UNSETTLED
from streamkeep_common.records.frame import stamp
from streamkeep_common.records.markers import marker_batch
from streamkeep_proto.v1.metadata_pb2 import TierOutcome, TierRecord

_logger = logging.getLogger(__name__)


def contradicts(log: PartitionLog, pointer: TierRecord) -> bool:
    """Return whether the log lacks the tier's last record, or has another one in its place."""
    if log.log_end_offset < pointer.end_offset:
        return True
    if log.log_start_offset >= pointer.end_offset:  # it has forgotten the epoch before its start
        has_records = log.log_end_offset > log.log_start_offset
        return has_records and 0 < log.leader_epochs.at(log.log_start_offset) < pointer.last_epoch
    return pointer.last_epoch not in (0, log.leader_epochs.at(pointer.end_offset - 1))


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


def needs_takeover(tier: PartitionTier) -> bool:
    """Return whether an elected replica needs `take_over` before it may lead."""
    if not tier.serves or tier.state in UNSETTLED:
        return False
    return contradicts(tier.log, tier.pointer) or bool(lost_markers(tier.log, tier.pointer))


async def take_over(logs: LogManager, tier: PartitionTier, *, now_ms: int) -> None:
    """Restart the log at the tier's end, or else write its lost markers. Raises StreamkeepError."""
    log, pointer = tier.log, tier.pointer
    if not needs_takeover(tier):  # the pointer has changed since the step was chosen
        return
    if contradicts(log, pointer):
        _logger.warning(
            "%r does not continue its records in the bucket, which end at offset %d: it restarts there, and "
            "later records may be lost",
            log,
            pointer.end_offset,
        )
        await logs.truncate_fully(log, pointer.end_offset, snapshot=_snapshot(pointer, now_ms))
    else:
        for outcome in lost_markers(log, pointer):
            _write_marker(logs, log, outcome, leader_epoch=tier.replica.leader_epoch, now_ms=now_ms)


def _snapshot(pointer: TierRecord, now_ms: int) -> bytes:
    """Return a producer snapshot in which the transactions that cross the tier's end are open."""
    states = ProducerStates()
    states.transactions.markers_end = pointer.markers_end
    for each in sorted(pointer.outcomes, key=lambda outcome: outcome.first_offset):
        begun = OpenTransaction(each.producer_epoch, each.first_offset, now_ms)
        states.transactions.open[each.producer_id] = begun
    return encode_snapshot(states, pointer.end_offset)


def _write_marker(
    logs: LogManager, log: PartitionLog, outcome: TierOutcome, *, leader_epoch: int, now_ms: int
) -> None:
    end_offset = log.log_end_offset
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
    frame = header + batch.records
    logs.append_frames(
        log, frame, previous_end_offset=end_offset, leader_epoch=leader_epoch, uses_reserve=True
    )
    logs.request_flush(log)
