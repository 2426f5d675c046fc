"""The output of a Raft node: the writes, messages and committed entries for its caller, and its status."""

from __future__ import annotations

from dataclasses import dataclass, field

from streamkeep_coordinator.raft.config import HardState
from streamkeep_coordinator.raft.progress import ProgressState
from streamkeep_coordinator.raft.roles import Role
from streamkeep_proto.v1.raft_pb2 import RaftEntry, RaftMessage, SnapshotReceived


@dataclass(slots=True, kw_only=True)
class Write:
    """One disk write that the Raft node asks its caller to make.

    Make the changes durable in the order of the fields below, then send `messages` and call
    `RaftNode.advance`. After a crash, only the first changes may be on disk, which is safe because none of
    the messages has been sent yet.
    """

    snapshot: SnapshotReceived | None = None
    """A snapshot to install first, replacing the whole log."""
    truncate_from: int = 0
    """The index from which to truncate the log, or 0."""
    entries: list[RaftEntry] = field(default_factory=list)
    """The entries to append."""
    hard_state: HardState | None = None
    """The new hard state, or None.

    It is written after this write's log entries, because its commit index may refer to them.
    """
    messages: list[RaftMessage] = field(default_factory=list)
    """The messages to send once the write is durable."""


@dataclass(slots=True, kw_only=True)
class Ready:
    """The I/O that the Raft node's caller must perform now. Each item is returned only once."""

    messages: list[RaftMessage] = field(default_factory=list)
    """Messages to send immediately, without waiting for any disk write."""
    write: Write | None = None
    """The next write, or None if one is in progress or there is nothing to write."""
    committed: list[RaftEntry] = field(default_factory=list)
    """Committed entries to apply in order. All of them are durable locally."""
    reads: list[tuple[int, int]] = field(default_factory=list)
    """Confirmed reads as (request id, index) pairs. Each may be served once the log is applied to its index.
    """
    snapshots: list[int] = field(default_factory=list)
    """Peers that need the latest snapshot. Report each outcome with `snapshot_sent`."""

    def __bool__(self) -> bool:
        return bool(self.messages or self.write or self.committed or self.reads or self.snapshots)


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberProgress:
    """One member as the leader sees it."""

    coordinator_id: int
    directory_id: bytes
    voter: bool
    match_index: int
    state: ProgressState
    recently_active: bool
    """Whether the member has responded within an election timeout."""
    silent_ticks: int
    """Ticks since the member last responded, or since the leader's term began."""
    lag: int
    """The number of entries in the leader's log that the member has not acknowledged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftStatus:
    """A node's status. `members` is filled in only on the leader, and includes the leader."""

    role: Role
    term: int
    leader: int
    """The leader's id, or 0 if it is unknown."""
    committed_index: int
    last_index: int
    is_active: bool
    """Whether the node is the leader and has committed an entry in its term."""
    members: tuple[MemberProgress, ...]
    """The members, in id order."""
    transfer_target: int
    """The target of the leadership transfer in progress, or 0."""
