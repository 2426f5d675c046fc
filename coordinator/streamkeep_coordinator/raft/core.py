"""The node state that all Raft rules share, and the methods that keep it consistent.

The rules are functions on this state, grouped into one module per subject. Roles change through
`change_role`, and terms through `begin_term` and `campaign_term`. Messages are sent with `send` (immediately)
or `send_when_durable` (after the write that they depend on).
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

from streamkeep_coordinator.raft.config import HardState, RaftConfig
from streamkeep_coordinator.raft.errors import RaftInvariantError
from streamkeep_coordinator.raft.leadership import Leadership
from streamkeep_coordinator.raft.log import RaftLog
from streamkeep_coordinator.raft.membership import Members
from streamkeep_coordinator.raft.progress import Progress
from streamkeep_coordinator.raft.roles import Event, Role, next_role
from streamkeep_proto.v1.raft_pb2 import RaftMessage

MakeNoOp = Callable[[int, int], bytes]

PROMPT_TERMS = 2
"""How many consecutive terms may pass without a commit before the election timeout starts to grow.

The timeout does not grow immediately, because one split vote does not mean that the machines are slow.
"""

MAX_DOUBLINGS = 4


class Core:
    """The state of one Raft node. `leadership` is set if and only if the role is LEADER."""

    def __init__(
        self,
        config: RaftConfig,
        log: RaftLog,
        hard_state: HardState,
        rng: random.Random,
        make_no_op: MakeNoOp,
    ) -> None:
        self.config = config
        self.id = config.coordinator_id
        self.log = log
        self.make_no_op = make_no_op
        self._rng = rng
        self.term = self._term_at_start = hard_state.term
        self.vote = hard_state.vote
        self.role = Role.FOLLOWER
        self.leader = 0
        self.leader_directory_id = b""
        self.leadership: Leadership | None = None
        self.members = Members(log.quorum)
        self.ballots: dict[int, bool] = {}
        self.forwarded_reads: dict[int, int] = {}
        """The age in ticks of each ReadIndex request forwarded to the leader, by request id."""
        self.election_elapsed_ticks = 0
        """Ticks since this node last heard from the leader, granted a vote or started a campaign."""
        self.election_timeout_ticks = 0
        self.write_ticks = 0
        """The age in ticks of the write in progress, or 0 if there is none."""
        self.usual_write_ticks = 0
        """How many ticks a disk write is expected to take, based on the last write."""
        self.messages: list[RaftMessage] = []
        self.messages_when_durable: list[RaftMessage] = []
        self.reads: list[tuple[int, int]] = []
        self.snapshots: list[int] = []
        if hard_state.term < log.last_term:
            raise RaftInvariantError(
                f"the log ends in term {log.last_term}, but the hard state has term {hard_state.term}"
            )
        log.commit_to(hard_state.committed_index)
        self.reset_timer()

    # ---- membership ----

    @property
    def is_voter(self) -> bool:
        """Whether this node is a voter in the current quorum, so that its vote and its log count.

        Both its id and its data directory must match the quorum's.
        """
        return self.members.is_voter(self.id, self.config.directory_id)

    @property
    def may_campaign(self) -> bool:
        """Whether this node may start an election.

        A voter may start one. A removed voter may too, until it knows that its removal is committed, because
        it may be the only node that has the latest entries (Raft thesis 4.2.2). A learner, a node with an
        empty data directory, and a node with a hung disk may not.
        """
        if self.disk_hangs:
            return False
        return self.is_voter or Members(self.log.committed_quorum).is_voter(self.id, self.config.directory_id)

    @property
    def disk_hangs(self) -> bool:
        """Whether a disk write has been pending for the minimum election timeout, and so may be stuck."""
        return self.write_ticks >= self.config.election_ticks

    @property
    def backoff(self) -> int:
        """The factor by which this node extends its election timeout.

        After `PROMPT_TERMS` terms in which nothing was committed, the factor doubles with each further one,
        up to `MAX_DOUBLINGS` times. An election needs two disk writes and several messages in a row. On a
        machine where those take longer than a fixed timeout, each election would be interrupted by the next
        one, forever. A network partition does not increase the factor, because pre-vote keeps an isolated
        node from starting new terms.
        """
        committed_term = self.log.term_at(self.log.committed_index) or 0
        fruitless_terms = self.term - max(committed_term, self._term_at_start)
        return 1 << min(max(0, fruitless_terms - PROMPT_TERMS), MAX_DOUBLINGS)

    @property
    def is_active(self) -> bool:
        """Whether this node is the leader and has committed an entry in its term (Raft thesis 6.4)."""
        return self.leadership is not None and self.log.committed_index >= self.leadership.no_op_index

    def is_recently_active(self, member: int) -> bool:
        """Return whether a member has responded to this leader within an election timeout.

        The leader itself counts as responsive as long as it is a voter (Raft thesis 6.2).
        """
        if self.leadership is None or member == self.id:
            return self.leadership is not None and self.is_voter
        silent_ticks = self.leadership.tick - self.leadership.progress[member].heard_tick
        return silent_ticks < self.config.election_ticks

    def refresh_members(self) -> None:
        """Adopt the latest membership in the log, even if it is not committed yet (Raft thesis 4.1)."""
        self.members = Members(self.log.quorum)
        if self.leadership is not None:
            self._refresh_progress(self.leadership)

    def _refresh_progress(self, leadership: Leadership) -> None:
        for peer, known in list(leadership.progress.items()):
            if not self.members.lists(peer, known.directory_id):
                del leadership.progress[peer]
        for peer, member in self.members.by_id.items():
            if peer != self.id and peer not in leadership.progress:
                leadership.progress[peer] = Progress(
                    member.directory_id, self.log.last_index + 1, leadership.tick
                )

    # ---- terms and roles ----

    def change_role(self, event: Event) -> None:
        self.role = next_role(self.role, event)
        self.leadership = None
        self.ballots = {}
        self.reset_timer()

    def begin_term(self, term: int) -> None:
        """Adopt a newer term seen on another node (Raft thesis 3.3). Its leader is not known yet."""
        assert term > self.term
        self.term = term
        self.vote = 0
        self.lose_leader()
        self.change_role(Event.NEWER_TERM)

    def campaign_term(self) -> None:
        """Start a new term and vote for this node."""
        self.term += 1
        self.vote = self.id
        self.lose_leader()

    def follow(self, message: RaftMessage) -> None:
        """Accept the message's sender as this term's leader.

        If this node has not voted in this term, it records a vote for the leader, so that it cannot vote for
        a rival.
        """
        if self.role is not Role.FOLLOWER or self.leader == 0:
            self.change_role(Event.LEADER_SEEN)
        if self.leader not in (0, message.sender):
            raise RaftInvariantError(f"{self.leader} and {message.sender} both lead term {self.term}")
        self.leader = message.sender
        self.leader_directory_id = message.sender_directory_id
        self.vote = self.vote or message.sender
        self.election_elapsed_ticks = 0

    def lose_leader(self) -> None:
        self.leader = 0
        self.leader_directory_id = b""
        self.forwarded_reads.clear()

    def reset_timer(self) -> None:
        self.election_elapsed_ticks = 0
        ticks = self.config.election_ticks
        self.election_timeout_ticks = self._rng.randrange(ticks, 2 * ticks)

    # ---- messages ----

    def send(self, to: int, directory_id: bytes, *, term: int | None = None, **body: Any) -> RaftMessage:
        """Send a message now, without waiting for pending disk writes. `term` defaults to the current one."""
        message = self._message(to, directory_id, term, body)
        self.messages.append(message)
        return message

    def send_when_durable(self, to: int, directory_id: bytes, **body: Any) -> None:
        """Send a message once the current term, vote and log are durable (Raft thesis 3.8)."""
        self.messages_when_durable.append(self._message(to, directory_id, None, body))

    def answer(self, request: RaftMessage, *, term: int | None = None, **body: Any) -> None:
        """Reply to the sender of `request` now, without waiting for pending disk writes."""
        self.send(request.sender, request.sender_directory_id, term=term, **body)

    def answer_when_durable(self, request: RaftMessage, **body: Any) -> None:
        self.send_when_durable(request.sender, request.sender_directory_id, **body)

    def _message(self, to: int, directory_id: bytes, term: int | None, body: dict[str, Any]) -> RaftMessage:
        return RaftMessage(
            sender=self.id,
            sender_directory_id=self.config.directory_id,
            receiver=to,
            receiver_directory_id=directory_id,
            term=self.term if term is None else term,
            **body,
        )
