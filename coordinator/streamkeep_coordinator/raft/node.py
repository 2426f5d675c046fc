"""The public interface of the Raft core, which takes ticks and messages and produces `Ready`.

The core does no I/O. After any event (`tick`, `step`, `propose`, `read` and so on), the caller calls `ready`,
which returns messages to send, committed entries to apply and a disk write to start. Once the write is
durable, the caller sends the write's messages and calls `advance`. Only one write is in progress at a time,
and all other work continues during it.

The rules are in `admission` (terms and senders), `election`, `replication` (leader), `following` (follower),
`proposals`, `membership`, `reads` (ReadIndex) and `transfer` (leadership transfer).
"""

from __future__ import annotations

import random
from collections.abc import Callable

from streamkeep_coordinator.raft import (
    election,
    following,
    proposals,
    reads,
    replication,
    transfer,
)
from streamkeep_coordinator.raft.admission import admit
from streamkeep_coordinator.raft.config import HardState, RaftConfig
from streamkeep_coordinator.raft.core import Core, MakeNoOp
from streamkeep_coordinator.raft.leadership import Leadership
from streamkeep_coordinator.raft.log import RaftLog
from streamkeep_coordinator.raft.progress import ProgressState
from streamkeep_coordinator.raft.ready import MemberProgress, RaftStatus, Ready, Write
from streamkeep_coordinator.raft.roles import Role
from streamkeep_proto.v1.metadata_pb2 import QuorumMember, QuorumRecord
from streamkeep_proto.v1.raft_pb2 import RaftEntry, RaftMessage

_RULES: dict[str, Callable[[Core, RaftMessage], None]] = {
    "vote_request": election.on_vote_request,
    "vote_response": election.on_vote_response,
    "append_request": following.on_append_request,
    "append_response": replication.on_append_response,
    "heartbeat": following.on_heartbeat,
    "heartbeat_response": replication.on_heartbeat_response,
    "read_request": reads.on_read_request,
    "read_response": reads.on_read_response,
    "snapshot_received": following.on_snapshot_received,
    "timeout_now": election.on_timeout_now,
}


class RaftNode:
    """One Raft node, initialized with the `log` and `hard_state` recovered from disk.

    `make_no_op(index, term)` serializes the entry that starts a term. Any method may raise
    RaftInvariantError, after which the process must stop.
    """

    def __init__(
        self,
        config: RaftConfig,
        *,
        log: RaftLog,
        hard_state: HardState,
        rng: random.Random,
        make_no_op: MakeNoOp,
    ) -> None:
        self._core = Core(config, log, hard_state, rng, make_no_op)
        self._applied_index = log.base_index
        self._hard_state = hard_state  # durable, or part of the write in progress
        self._write: Write | None = None

    # ---- state ----

    @property
    def role(self) -> Role:
        return self._core.role

    @property
    def term(self) -> int:
        return self._core.term

    @property
    def leader(self) -> int:
        """The leader's id, or 0 if it is unknown."""
        return self._core.leader

    @property
    def log(self) -> RaftLog:
        """The log, for read-only use."""
        return self._core.log

    @property
    def is_active(self) -> bool:
        """Whether this node is the leader and has committed an entry in its term."""
        return self._core.is_active

    @property
    def disk_hangs(self) -> bool:
        """Whether a write has been pending for an election timeout, which bars this node from leading."""
        return self._core.disk_hangs

    def status(self) -> RaftStatus:
        return status_of(self._core)

    # ---- events ----

    def tick(self) -> None:
        """Advance the logical clock by one tick."""
        leadership = self._core.leadership
        if self._write is not None:
            self._core.write_ticks += 1
        if leadership is not None:
            replication.tick(self._core, leadership)
        else:
            reads.tick(self._core)
            election.tick(self._core)

    def step(self, message: RaftMessage) -> None:
        """Handle a message, which may be late, duplicated or addressed to another node."""
        kind = message.WhichOneof("body")
        if kind is not None and admit(self._core, message, kind):
            _RULES[kind](self._core, message)

    def unreachable(self, peer: int) -> None:
        """Report that the stream to a peer has broken, so messages in flight may be lost."""
        leadership = self._core.leadership
        if leadership is not None and peer in leadership.progress:
            leadership.progress[peer].lost_stream()

    def snapshot_sent(self, peer: int, *, succeeded: bool) -> None:
        """Report the outcome of sending a snapshot. Call this for every peer in `Ready.snapshots`."""
        leadership = self._core.leadership
        if leadership is not None and peer in leadership.progress:
            leadership.progress[peer].snapshot_sent(self.log.base_index, succeeded=succeeded)

    # ---- requests ----

    def propose(self, data: bytes, *, quorum: QuorumRecord | None = None) -> RaftEntry:
        """Append an entry at `log.last_index + 1` in the current term, and return it.

        The entry is committed later, or may be lost if leadership changes. `quorum` is a copy of any
        QuorumRecord in `data`, and takes effect immediately. Raises NotLeaderError, TransferInProgressError,
        TooMuchUncommittedError or QuorumChangeError.
        """
        return proposals.propose(self._core, data, quorum)

    def read(self, context: int) -> None:
        """Request the index that must be applied before a read is linearizable (ReadIndex).

        The result appears in `Ready.reads` with the request id `context`. The request can be lost, so the
        caller must time out and retry with a new id. Raises NotLeaderError if no leader is known.
        """
        reads.read(self._core, context)

    def transfer(self, to: int) -> None:
        """Transfer leadership to voter `to`, or to the most up-to-date voter if `to` is 0.

        The transfer is abandoned after an election timeout. Raises NotLeaderError, or QuorumChangeError if
        the target is not another voter.
        """
        transfer.begin(self._core, to)

    def compact(self, index: int) -> None:
        """Drop the entries up to `index`, which must be applied and covered by a durable snapshot."""
        assert index <= max(self._applied_index, self.log.base_index)
        self.log.compact(index)

    # ---- output ----

    def ready(self) -> Ready:
        core = self._core
        if core.leadership is not None:
            replication.replicate(core, core.leadership)
        write = self._next_write()
        ready = Ready(
            messages=core.messages,
            write=write,
            committed=self._next_committed(),
            reads=core.reads,
            snapshots=core.snapshots,
        )
        core.messages, core.reads, core.snapshots = [], [], []
        return ready

    def advance(self, write: Write) -> None:
        """Report that `write`, which `ready` returned, is now durable."""
        assert write is self._write
        self._write = None
        core = self._core
        core.usual_write_ticks, core.write_ticks = core.write_ticks, 0
        if write.entries:
            core.log.written(write.entries[-1].index)
        hard_state = write.hard_state
        if core.role is Role.CANDIDATE and hard_state is not None and hard_state.term == core.term:
            election.own_vote_is_durable(core)
        elif core.leadership is not None:
            replication.commit(core, core.leadership)

    def _next_write(self) -> Write | None:
        """Return the next disk write: all unwritten state, and the messages to send once it is durable.

        Returns None if a write is in progress, or if there is nothing to write. In the second case, the
        messages are sent immediately.
        """
        if self._write is not None:
            return None
        core, log = self._core, self.log
        hard_state = HardState(core.term, core.vote, log.committed_index)
        has_entries = log.written_index < log.last_index or log.truncate_from or log.restored
        if hard_state[:2] == self._hard_state[:2] and not has_entries:
            core.messages += core.messages_when_durable
            core.messages_when_durable = []
            return None
        self._write = Write(
            hard_state=hard_state if hard_state != self._hard_state else None,
            snapshot=log.restored,
            truncate_from=log.truncate_from,
            entries=log.unwritten(),
            messages=core.messages_when_durable,
        )
        self._hard_state = hard_state
        core.messages_when_durable, log.restored, log.truncate_from = [], None, 0
        return self._write

    def _next_committed(self) -> list[RaftEntry]:
        log = self.log
        first = max(self._applied_index, log.base_index) + 1
        last = min(log.committed_index, log.stable_index)
        if last < first:
            return []
        self._applied_index = last
        return log.slice(first, last)


def status_of(core: Core) -> RaftStatus:
    leadership = core.leadership
    members = core.members.by_id.values() if leadership is not None else ()
    return RaftStatus(
        role=core.role,
        term=core.term,
        leader=core.leader,
        committed_index=core.log.committed_index,
        last_index=core.log.last_index,
        is_active=core.is_active,
        members=tuple(_member(core, leadership, each) for each in members if leadership is not None),
        transfer_target=leadership.transfer_target if leadership is not None else 0,
    )


def _member(core: Core, leadership: Leadership, member: QuorumMember) -> MemberProgress:
    peer = member.coordinator_id
    progress = leadership.progress.get(peer)
    match_index = core.log.stable_index if progress is None else progress.match_index
    return MemberProgress(
        coordinator_id=peer,
        directory_id=member.directory_id,
        voter=member.voter,
        match_index=match_index,
        state=ProgressState.REPLICATE if progress is None else progress.state,
        recently_active=progress is None or core.is_recently_active(peer),
        silent_ticks=0 if progress is None else leadership.tick - progress.heard_tick,
        lag=core.log.last_index - match_index,
    )
