"""Finds where a follower's log diverges from the leader's, using leader epochs and not the high watermark.

As in KIP-101 and KIP-279, the follower sends its log end and the epoch of its last record. If that epoch
extends at least that far in the leader's log, the logs are identical up to there.

This module performs no I/O.
"""

from __future__ import annotations

from typing import NamedTuple, Protocol

from streamkeep_broker.log.leader_epochs import EpochEnd
from streamkeep_proto.v1.replication_pb2 import EpochEndOffset


class LeaderLog(Protocol):
    """The offsets and leader epochs of the leader's log, against which a follower's log is checked."""

    @property
    def log_start_offset(self) -> int: ...

    @property
    def log_end_offset(self) -> int: ...

    def epoch_end(self, leader_epoch: int) -> EpochEnd:
        """Return the latest epoch that is at most `leader_epoch` (0 if none is), and its end offset."""
        ...


class Begin(NamedTuple):
    """The decision to replicate from the follower's log end, because its log is a prefix of the leader's."""


class BeginIfFrame(NamedTuple):
    """The decision to start an empty follower at its own log end offset, if a batch begins there.

    If no batch in the leader's log does, replication starts at the leader's log start offset.
    """


class Restart(NamedTuple):
    """The decision to discard the follower's log, and replicate from the leader's log start offset.

    The follower needs records that the leader has deleted, or its empty log starts past the leader's log end.
    """


Verdict = Begin | BeginIfFrame | Restart | EpochEndOffset


def check_start(log: LeaderLog, *, log_end_offset: int, last_epoch: int) -> Verdict:
    """Compare a follower's log with the leader's, and decide where replication starts.

    `log_end_offset` is the follower's, and `last_epoch` is the leader epoch of its last record, or 0 if it
    has none. An EpochEndOffset result means that the logs diverge, and the follower must truncate.
    """
    if log_end_offset < log.log_start_offset:
        return Restart()
    if not last_epoch:
        if log_end_offset == log.log_end_offset:
            return Begin()
        return BeginIfFrame() if log_end_offset < log.log_end_offset else Restart()
    known = log.epoch_end(last_epoch)
    if known.epoch < last_epoch or known.end_offset < log_end_offset:
        return EpochEndOffset(leader_epoch=known.epoch, end_offset=known.end_offset)
    return Begin()
