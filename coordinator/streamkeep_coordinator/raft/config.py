"""The configuration of a Raft node. Times are in ticks, whose length the node's caller decides."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

MIB = 1024 * 1024


class HardState(NamedTuple):
    """The Raft state that must be durable before any message that depends on it is sent.

    See figure 3.1 of the Raft thesis.
    """

    term: int
    """The highest term that this node has seen, or 0."""
    vote: int
    """The node that this one voted for in `term`, or 0. Following a leader counts as voting for it."""
    committed_index: int
    """A lower bound of the commit index, saved along with other writes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftConfig:
    """A node's identity and limits.

    Pre-vote and check-quorum cannot be disabled, because each needs the other for safety and liveness.
    """

    coordinator_id: int
    directory_id: bytes
    election_ticks: int = 12
    """Election timeouts are drawn from [election_ticks, 2 * election_ticks)."""
    heartbeat_ticks: int = 2
    max_append_bytes: int = 1 * MIB
    """The maximum size of the entries in one AppendRequest. A single larger entry is still sent."""
    max_inflight_appends: int = 32
    """The maximum number of append requests in flight to one follower.

    While one is in flight, another is sent only if there are enough entries to fill it.
    """
    max_uncommitted_bytes: int = 32 * MIB
    """The maximum total size of a leader's uncommitted proposals."""

    def __post_init__(self) -> None:
        assert self.coordinator_id >= 1
        assert len(self.directory_id) == 16
        assert 1 <= self.heartbeat_ticks < self.election_ticks
        assert min(self.max_append_bytes, self.max_inflight_appends, self.max_uncommitted_bytes) >= 1
