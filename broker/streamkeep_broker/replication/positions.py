"""Validates a consumer's fetch offset and isolation level, and checks that a leader's high watermark is
current.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable

from streamkeep_broker.log.leader_epochs import EpochEnd
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_common.errors import (
    InvalidRequestError,
    OffsetNotAvailableError,
    OffsetOutOfRangeError,
    UnknownLeaderEpochError,
)
from streamkeep_proto.v1.broker_pb2 import IsolationLevel


def check_isolation(isolation: int) -> None:
    """Raise InvalidRequestError for an unknown isolation level, rather than assume read-uncommitted."""
    if isolation not in IsolationLevel.values():
        raise InvalidRequestError(f"unknown isolation level {isolation}")


def check_position(log: PartitionLog, offset: int, last_read_epoch: int, *, leader_epoch: int) -> None:
    """Raise OffsetOutOfRangeError if a consumer's offset is outside the log or was truncated (KIP-320).

    `last_read_epoch` is the leader epoch of the last record that the consumer read, or 0 if there is none.
    That record was truncated if its epoch ends below `offset` in this log, or if the log has older epochs but
    not that one. Raises UnknownLeaderEpochError if `last_read_epoch` is newer than `leader_epoch`.
    """
    if last_read_epoch and offset >= log.log_start_offset:
        check_last_read(log.name, log.epoch_end, offset, last_read_epoch, leader_epoch)
    if not log.start_offset <= offset <= log.log_end_offset:
        problem = f"offset {offset} of {log.name} is outside {log.start_offset} to {log.log_end_offset}"
        if offset < log.start_offset:
            problem += f": the records from there to offset {log.start_offset - 1} were deleted"
        raise OffsetOutOfRangeError(problem)


def check_last_read(
    name: str, epoch_end: Callable[[int], EpochEnd], offset: int, last_read_epoch: int, leader_epoch: int
) -> None:
    """The part of `check_position` that concerns epochs. For an offset in the bucket, a read does this."""
    if last_read_epoch > leader_epoch:
        raise UnknownLeaderEpochError(
            f"{name} is at leader epoch {leader_epoch}, but the consumer has seen the newer epoch "
            f"{last_read_epoch}; refresh the metadata and try again"
        )
    epoch, end_offset = epoch_end(last_read_epoch)
    if end_offset < offset:
        raise OffsetOutOfRangeError(
            f"the log of {name} was cut at offset {end_offset}: records of leader epoch "
            f"{last_read_epoch} from there to {offset - 1} were lost and may have been overwritten; "
            f"seek to {end_offset} to continue from the truncation point"
        )
    if 0 < epoch < last_read_epoch:
        raise OffsetOutOfRangeError(
            f"{name} has no records of leader epoch {last_read_epoch}: those that the consumer read "
            f"before offset {offset} were lost and overwritten; seek to a valid offset"
        )


def check_watermark_known(log: PartitionLog, epoch_start_offset: int, leader_epoch: int) -> None:
    """Raise OffsetNotAvailableError until the high watermark has reached this leader epoch's start (KIP-207).

    Before that, a new leader might report a lower end offset than its predecessor did, and a consumer that
    seeks to the end would read records again. The error persists while the partition is below min ISR,
    because the high watermark does not advance then (KIP-966).
    """
    if log.high_watermark < epoch_start_offset:
        raise OffsetNotAvailableError(
            f"the high watermark of {log.name} ({log.high_watermark}) is not yet current in leader epoch "
            f"{leader_epoch}: waiting for enough in-sync replicas to reach offset "
            f"{epoch_start_offset}"
        )
