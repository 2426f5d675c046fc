"""The leader's view of one follower's progress, which determines what can be sent next.

PROBE      the match point is unknown, so only one append is in flight at a time
REPLICATE  the logs match, so appends are pipelined up to a limit
SNAPSHOT   the follower needs compacted entries, so nothing is sent until `snapshot_sent`

This module knows nothing about the log or messages.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from enum import Enum


class ProgressState(Enum):
    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


@dataclass(slots=True)
class Progress:
    """The leader's record of how much of the log one follower has.

    Entries before `next_index` are assumed to match the follower's log until it rejects an append.
    """

    directory_id: bytes
    next_index: int
    heard_tick: int
    match_index: int = 0
    """The follower's log is durable and matches the leader's up to this index."""
    state: ProgressState = ProgressState.PROBE
    is_waiting: bool = False
    """Whether the leader, in state PROBE, must wait for a response from the follower before it sends more."""
    is_stalled: bool = False
    """Whether the follower, in state REPLICATE, acknowledges heartbeats but not appends.

    An empty append is then sent to find out whether appends were lost.
    """
    inflight: deque[int] = field(default_factory=deque)
    """The last index of each append request in flight, in state REPLICATE."""
    committed_sent: int = 0
    """The latest commit index sent to the follower."""
    acked_round: int = 0
    """The sequence number of the latest heartbeat that the follower has acknowledged."""

    def may_send(self, max_inflight: int) -> bool:
        if self.state is ProgressState.REPLICATE:
            return self.is_stalled or len(self.inflight) < max_inflight
        return self.state is ProgressState.PROBE and not self.is_waiting

    def sent(self, last_index: int, committed_index: int) -> None:
        """Record that an append up to `last_index` was sent with this commit index."""
        self.committed_sent = committed_index
        self.is_stalled = False
        if self.state is ProgressState.PROBE:
            self.is_waiting = True
        elif last_index >= self.next_index:
            self.inflight.append(last_index)
            self.next_index = last_index + 1

    def accepted(self, index: int, oldest_index: int) -> bool:
        """Record that the follower has durably stored the leader's log up to `index`.

        Returns whether its match index has advanced; a late response never lowers it. `oldest_index` is the
        index at which the leader's log has been compacted: a follower that was waiting for a snapshot gets
        appends again once it has reached that index.
        """
        has_advanced = index > self.match_index
        self.match_index = max(self.match_index, index)
        while self.inflight and self.inflight[0] <= index:
            self.inflight.popleft()
        if self._agrees(index, oldest_index):
            self._replicate()
        self.next_index = max(self.next_index, self.match_index + 1)
        return has_advanced

    def rejected(self, previous_index: int, agreed_index: int) -> None:
        """Record that the follower rejected an append because it lacks the entry at `previous_index`.

        `agreed_index` is the last index at which its log may match the leader's. A stale rejection is
        ignored.
        """
        if self.state is ProgressState.REPLICATE:
            if previous_index > self.match_index:
                self.probe()
        elif self.state is ProgressState.PROBE and previous_index == self.next_index - 1:
            self.next_index = max(min(previous_index, agreed_index + 1), self.match_index + 1)
            self.is_waiting = False

    def alive(self, tick: int, *, round_number: int = 0) -> None:
        """Record that the follower responded at `tick`, acknowledging heartbeats up to `round_number`."""
        self.heard_tick = tick
        self.acked_round = max(self.acked_round, round_number)

    def heartbeat_answered(self) -> None:
        """Resume replication to a follower that has answered a heartbeat."""
        self.is_waiting = False
        # Unacknowledged appends may have been lost. The flag allows an empty append to find out.
        self.is_stalled = self.state is ProgressState.REPLICATE and self.match_index < self.next_index - 1

    def probe(self) -> None:
        """Switch to state PROBE, which searches for the last entry that matches the follower's log.

        The search starts from the last known match.
        """
        self.state = ProgressState.PROBE
        self.next_index = self.match_index + 1
        self._forget_sent()

    def lost_stream(self) -> None:
        """Handle a broken connection to the follower, which may have lost the appends in flight.

        A snapshot transfer is not affected, because it uses a separate stream.
        """
        if self.state is ProgressState.REPLICATE:
            self.probe()

    def snapshot(self) -> None:
        self.state = ProgressState.SNAPSHOT
        self._forget_sent()

    def snapshot_sent(self, base_index: int, *, succeeded: bool) -> None:
        """Record the outcome of sending a snapshot. Only the follower's response updates `match_index`."""
        if self.state is ProgressState.SNAPSHOT:
            self.probe()
            self.is_waiting = True
            if succeeded:
                self.next_index = max(self.match_index, base_index) + 1

    def _agrees(self, index: int, oldest_index: int) -> bool:
        if self.state is ProgressState.SNAPSHOT:
            return self.match_index >= oldest_index
        return self.state is ProgressState.PROBE and index >= self.next_index - 1

    def _replicate(self) -> None:
        self.state = ProgressState.REPLICATE
        self.next_index = self.match_index + 1
        self._forget_sent()

    def _forget_sent(self) -> None:
        self.inflight.clear()
        self.is_waiting = self.is_stalled = False
