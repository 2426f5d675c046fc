"""Decides how a follower truncates a log that diverges from the leader's (KIP-101, KIP-279).

The follower sends the leader epoch of its last record. The leader responds with its latest epoch that is not
newer than that one, and with that epoch's end offset. A log is never truncated to the high watermark, which
the follower does not know exactly.

This module performs no I/O.
"""

from __future__ import annotations

from typing import NamedTuple, Protocol

from streamkeep_broker.log.leader_epochs import EpochEnd
from streamkeep_common.errors import UnknownServerError
from streamkeep_proto.v1.replication_pb2 import EpochEndOffset


class FollowerLog(Protocol):
    """The offsets and leader epochs of a follower's log, from which its truncation point is computed."""

    @property
    def log_start_offset(self) -> int: ...

    @property
    def log_end_offset(self) -> int: ...

    @property
    def last_epoch(self) -> int:
        """The leader epoch of the log's last record, or 0 if the log has no records."""
        ...

    def epoch_end(self, leader_epoch: int) -> EpochEnd:
        """Return the log's latest epoch that is at most `leader_epoch`, and that epoch's end offset.

        If there is no such epoch, return epoch 0 and the start offset of the oldest known epoch.
        """
        ...


class TruncateTo(NamedTuple):
    """An instruction to a follower to truncate its log so that it ends at `offset`."""

    offset: int


class TruncateFully(NamedTuple):
    """An instruction to a follower to discard its whole log and restart it, empty, at `offset`."""

    offset: int
    producer_snapshot: bytes = b""


def after_divergence(log: FollowerLog, answer: EpochEndOffset) -> TruncateTo | TruncateFully:
    """Return how the follower must truncate its log, given the leader's report that the logs diverge.

    One truncation may not be enough: the leader checks again when replication resumes. Raises
    UnknownServerError if `answer` shows no divergence.
    """
    if not _diverges(log, answer):
        raise UnknownServerError(
            "the leader reports divergence, but its answer shows none: its epoch "
            f"{answer.leader_epoch} ends at offset {answer.end_offset}; the local log ends at "
            f"{log.log_end_offset} in epoch {log.last_epoch}"
        )
    if not answer.leader_epoch:
        # The leader has none of this log's epochs: they were deleted there, or never existed. Restart at the
        # leader's first record. No acknowledged record is lost: had any at or above that offset been
        # acknowledged, the leader would have it and know its epoch.
        return TruncateFully(answer.end_offset)
    own_end = log.epoch_end(answer.leader_epoch).end_offset
    offset = min(answer.end_offset, own_end, log.log_end_offset)
    assert offset < log.log_end_offset, "a truncation must shorten the log, or it would repeat forever"
    return TruncateFully(offset) if offset < log.log_start_offset else TruncateTo(offset)


def after_restart(log: FollowerLog, offset: int) -> TruncateFully:
    """Turn the leader's request to restart the follower's log at `offset` into a full truncation.

    Raises UnknownServerError if the offset is negative or the log is already empty at that offset.
    """
    # The leader asks for this when it no longer has the records that the follower needs next.
    is_done = not log.last_epoch and log.log_start_offset == log.log_end_offset == offset
    if offset < 0 or is_done:
        raise UnknownServerError(f"the leader requested an invalid or repeated log reset to offset {offset}")
    return TruncateFully(offset)


def _diverges(log: FollowerLog, answer: EpochEndOffset) -> bool:
    if answer.end_offset < 0 or not 0 <= answer.leader_epoch <= log.last_epoch or not log.last_epoch:
        return False
    return answer.leader_epoch < log.last_epoch or answer.end_offset < log.log_end_offset
