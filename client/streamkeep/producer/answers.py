"""Maps the error code of a produce response to the producer's next action. This module performs no I/O."""

from __future__ import annotations

from enum import Enum, auto

from streamkeep_common.errors import BY_CODE, UnknownServerError
from streamkeep_proto.v1 import errors_pb2 as codes
from streamkeep_proto.v1.errors_pb2 import ErrorCode


class Action(Enum):
    """What the producer does with a batch after the broker has responded to it."""

    DONE = auto()
    """The batch is stored. With DUPLICATE_SEQUENCE its offset is unknown."""
    FIND_LEADER = auto()
    """Look up the leader and resend the batch there."""
    TRY_AGAIN = auto()
    """Resend the batch to the same broker after a backoff."""
    RENUMBER = auto()
    """The broker lacks an earlier batch of this producer. The partition's `Sequencer` resends the earlier
    batches or restarts the sequence numbers.
    """
    SPLIT = auto()
    """The batch is too large. Split it in half and resend the halves, if it has more than one record."""
    SPLIT_BY_TIME = auto()
    """The broker rejected a timestamp. If the records' timestamps span more than a second, split the batch in
    half and resend the halves, so that records with valid timestamps can succeed.
    """
    SPLIT_BY_KEY = auto()
    """The broker requires keys. If only some of the records have one, split the batch in half and resend the
    halves, so that eventually only the records without a key fail.
    """
    GIVE_UP = auto()
    """The batch will never be accepted, so its deliveries fail."""


_BY_CODE: dict[ErrorCode.ValueType, Action] = {
    codes.NONE: Action.DONE,
    codes.DUPLICATE_SEQUENCE: Action.DONE,
    codes.NOT_LEADER: Action.FIND_LEADER,
    codes.FENCED_LEADER_EPOCH: Action.FIND_LEADER,
    codes.UNKNOWN_LEADER_EPOCH: Action.FIND_LEADER,
    codes.LEADER_NOT_AVAILABLE: Action.FIND_LEADER,
    codes.SHUTTING_DOWN: Action.FIND_LEADER,
    codes.STORAGE_FAILED: Action.FIND_LEADER,
    codes.DISK_FULL: Action.FIND_LEADER,
    codes.DISK_STALLED: Action.FIND_LEADER,
    # These may only mean stale metadata about the topic's creation or deletion.
    codes.UNKNOWN_TOPIC: Action.FIND_LEADER,
    codes.UNKNOWN_PARTITION: Action.FIND_LEADER,
    codes.OUT_OF_ORDER_SEQUENCE: Action.RENUMBER,
    codes.UNKNOWN_PRODUCER: Action.RENUMBER,
    codes.BATCH_TOO_LARGE: Action.SPLIT,
    codes.INVALID_TIMESTAMP: Action.SPLIT_BY_TIME,
    codes.MISSING_KEY: Action.SPLIT_BY_KEY,
}


def action_for(code: ErrorCode.ValueType) -> Action:
    """Return the action for an error code."""
    known = _BY_CODE.get(code)
    if known is not None:
        return known
    return Action.TRY_AGAIN if BY_CODE.get(code, UnknownServerError).retriable else Action.GIVE_UP
