"""The state machine of a follower replica. It takes an event and returns the follower's next instruction.

    WAITING ── stream has opened ───► STARTING ── leader's first message ──► FOLLOWING
       ▲                                 │ the logs diverge                      │ any error
       │◄──── truncation done ───── TRUNCATING                                   │
       │◄──── backoff is over ──────────────────────────────────────────────── BROKEN

A follower *subscribes* to a partition to have the leader send it the partition's batches. A subscription is
for one leader epoch. Messages for another subscription or epoch are dropped, because a former leader must
never write into the log again (KAFKA-18723).

This module performs no I/O.
"""

from __future__ import annotations

import random
from enum import Enum, auto
from typing import NamedTuple

from streamkeep_broker.replication.following.divergence import (
    FollowerLog,
    TruncateFully,
    TruncateTo,
    after_divergence,
    after_restart,
)
from streamkeep_common.errors import (
    CorruptLogError,
    DiskFullError,
    DiskStalledError,
    StorageFailedError,
    StreamkeepError,
    UnknownServerError,
    from_proto,
)
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.replication_pb2 import FollowEnd

REFUSED = RetryPolicy(first_wait_ms=50, max_wait_ms=1_000)
"""The backoff after the leader rejects a follower, usually because one of them briefly has older metadata."""

DISK = RetryPolicy(first_wait_ms=500, max_wait_ms=1_000)
"""The backoff after a local disk error."""

_DISK_TROUBLE = (DiskFullError, DiskStalledError, StorageFailedError)


class Lane(Enum):
    """One of the two streams to a leader's broker: live, or catch-up for replicas that are far behind."""

    LIVE = "live"
    CATCH_UP = "catch-up"


class Phase(Enum):
    """The state of a follower replica."""

    WAITING = auto()
    """The replica is waiting for its stream to the leader to open."""
    STARTING = auto()
    """The subscription was requested, and the leader has not responded."""
    FOLLOWING = auto()
    TRUNCATING = auto()
    """The log is being truncated on a worker thread, and nothing else may use it."""
    BROKEN = auto()
    """The replica is waiting to retry after an error, or for its damaged log to be repaired."""


class Join(NamedTuple):
    """The instruction to subscribe to the leader, on the live or the catch-up stream as `lane` says."""

    lane: Lane


class Wait(NamedTuple):
    """The instruction to subscribe to the leader again after `wait_s` seconds. `reason` is the error."""

    wait_s: float
    reason: StreamkeepError


class Damaged(NamedTuple):
    """The instruction to stop replicating until the follower's corrupt log has been replaced."""

    reason: StreamkeepError


Instruction = Join | TruncateTo | TruncateFully | Wait | Damaged


class FollowState:
    """The state machine of a follower replica: it decides when to subscribe, truncate or back off.

    Its attributes are read-only. `leader_epoch` is the epoch of the leader that it followed last.
    """

    def __init__(self, rng: random.Random) -> None:
        self.leader_epoch = 0
        self.phase = Phase.WAITING
        self.lane = Lane.LIVE
        self.subscription = 0
        """The id of the current subscription to the leader, or 0 if the replica is not subscribed."""
        self.follows = False
        """Whether there is a leader to follow."""
        self.is_damaged = False
        """Whether the phase is BROKEN because the local log is corrupt."""
        self.waits_for_disk = False
        """Whether replication stopped because of a local disk error, so that a retry must check the disk."""
        self._refused = Backoff(REFUSED, rng)
        self._disk = Backoff(DISK, rng)
        self._has_backed_off = False

    # --- choosing a leader ---

    def follow(self, leader_epoch: int) -> Join | None:
        """Start following the leader of this epoch, and return the instruction to subscribe to it.

        Returns None during a truncation. In that case `cut` returns the instruction once the truncation is
        done.
        """
        assert leader_epoch >= self.leader_epoch, "leader epochs never go back"
        self.leader_epoch = leader_epoch
        self.lane = Lane.LIVE
        self.follows = True
        self._refused.reset()
        self._disk.reset()
        return self._wait_for_stream()

    def leave(self) -> None:
        """Stop following."""
        self.follows = False
        self._wait_for_stream()

    # --- stream events ---

    def start(self, subscription: int) -> None:
        """Record that this subscription was requested on an open stream."""
        assert self.follows and self.phase is Phase.WAITING and subscription > 0
        self.phase = Phase.STARTING
        self.subscription = subscription

    def takes(self, subscription: int, leader_epoch: int) -> bool:
        """Return whether a message from the leader may be applied to the follower's log.

        The message must belong to the current subscription, and the partition's `leader_epoch` must still be
        the one that is being followed.
        """
        return subscription == self.subscription > 0 and leader_epoch == self.leader_epoch

    def took(self, *, frames: bool) -> None:
        """Record that a message from the leader was applied.

        If it carried batches, the backoffs are reset.
        """
        assert self.subscription
        self.phase = Phase.FOLLOWING
        if frames and self._has_backed_off:
            self._has_backed_off = False
            self._refused.reset()
            self._disk.reset()

    def lost(self) -> None:
        """Record that the stream to the leader broke, and wait for it to reconnect."""
        assert self.phase in {Phase.STARTING, Phase.FOLLOWING}
        self._wait_for_stream()

    def ended(self, end: FollowEnd, log: FollowerLog) -> Instruction:
        """Return the follower's next step after the leader has ended its subscription.

        Depending on the reason, it truncates its log, switches streams, or retries after a backoff.
        """
        assert self.subscription
        try:
            return self._after(end, log)
        except StreamkeepError as error:
            return self._break(error, self._refused)

    def _after(self, end: FollowEnd, log: FollowerLog) -> Instruction:
        match end.WhichOneof("end"):
            case "error" if end.error.code != errors_pb2.NONE:
                raise from_proto(end.error)
            case "diverged":
                return self._cut(after_divergence(log, end.diverged))
            case "restart_offset":
                return self._cut(after_restart(log, end.restart_offset))
            case "behind" if self.lane is Lane.LIVE:
                return self._change_lane(Lane.CATCH_UP)
            case "caught_up" if self.lane is Lane.CATCH_UP:
                return self._change_lane(Lane.LIVE)
        raise UnknownServerError(f"the leader ended a {self.lane.value} subscription for an unknown reason")

    # --- results and errors ---

    def cut(self) -> Join | None:
        """Record that the truncation has finished, and return the instruction to subscribe again.

        Returns None if the replica has stopped following in the meantime.
        """
        assert self.phase is Phase.TRUNCATING
        self.phase = Phase.WAITING
        return Join(self.lane) if self.follows else None

    def failed(self, error: StreamkeepError) -> Wait | Damaged:
        """Return what to do after a failed append or truncation."""
        if isinstance(error, CorruptLogError):
            self._break(error, self._disk)
            self.is_damaged = True
            return Damaged(error)
        of_disk = isinstance(error, _DISK_TROUBLE)
        wait = self._break(error, self._disk if of_disk else self._refused)
        self.waits_for_disk = of_disk
        return wait

    def retry(self) -> Join:
        """Record that the backoff after an error is over, and return the instruction to subscribe again."""
        assert self.follows and self.phase is Phase.BROKEN and not self.is_damaged
        self._wait_for_stream()
        return Join(self.lane)

    def _break(self, reason: StreamkeepError, backoff: Backoff) -> Wait:
        self._wait_for_stream()
        self.phase, self._has_backed_off = Phase.BROKEN, True
        return Wait(backoff.next_wait_s(), reason)

    def _wait_for_stream(self) -> Join | None:
        self.subscription = 0
        self.is_damaged = False
        self.waits_for_disk = False
        if self.phase is Phase.TRUNCATING:
            return None
        self.phase = Phase.WAITING
        return Join(self.lane)

    def _cut(self, cut: TruncateTo | TruncateFully) -> TruncateTo | TruncateFully:
        self.phase = Phase.TRUNCATING
        self.subscription = 0
        return cut

    def _change_lane(self, lane: Lane) -> Join:
        self.lane = lane
        self._wait_for_stream()
        return Join(lane)
