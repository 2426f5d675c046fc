"""The state machine of a group that uses Kafka's classic protocol. It does no I/O of its own.

    Empty --first join--> PreparingRebalance --all have joined--> CompletingRebalance --leader syncs--> Stable
                                 ^--------- a member joins, changes or leaves ---------'-----------------'

The members, assignments and group state are stored as records, so a broker that takes over the group
continues from the same state. Only sessions, deadlines and waiting requests are kept in memory. Every step
writes its records before it changes memory, so a step whose write fails can simply be repeated.

A crash can lose the later records of a large write. The record with the group's state is therefore written
before the members' records when a rebalance starts, and after them when it ends. A partly written change thus
always leaves the group in a rebalance, and never stable with incomplete assignments.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable
from copy import copy
from typing import NamedTuple, Protocol

from streamkeep_broker.groups.classic.requests import (
    MAX_GROUP_BYTES,
    MAX_MEMBER_BYTES,
    Identity,
    IllegalGenerationError,
    Join,
    Joined,
    JoinReply,
    MemberIdRequiredError,
    MemberMetadata,
    RebalanceInProgressError,
    Sync,
    Synced,
    SyncReply,
    check_join,
)
from streamkeep_broker.groups.group import CONSUMER, ClassicMember, Group, GroupKind
from streamkeep_broker.groups.membership import MAX_DEPARTURES
from streamkeep_broker.groups.offsets import uncommitted_topics
from streamkeep_broker.groups.records import Change, classic_member_change, group_change
from streamkeep_broker.groups.topics import Topics
from streamkeep_common.errors import (
    FencedInstanceError,
    GroupFullError,
    InconsistentGroupProtocolError,
    InvalidGroupRequestError,
    StreamkeepError,
    UnknownMemberError,
)
from streamkeep_common.limits import MAX_GROUP_MEMBERS
from streamkeep_proto.v1.group_records_pb2 import (
    CLASSIC_COMPLETING_REBALANCE,
    CLASSIC_EMPTY,
    CLASSIC_PREPARING_REBALANCE,
    CLASSIC_STABLE,
    ClassicGroupRecord,
    ClassicGroupState,
    ClassicMemberRecord,
    GroupRecord,
)
from streamkeep_proto.v1.groups_pb2 import CLOSED_BY_PROGRAM, MISSED_REBALANCE, SILENT, Departure, LeaveReason

GATHER_S = 0.3
"""How long a group that was empty waits after its first member before it starts a generation.

Clients tend to start together, so this saves rebalances, like Kafka's `group.initial.rebalance.delay.ms`.
Each new member restarts the wait, up to the rebalance timeout. The wait grows with the group, as the cost of
a rebalance does: by GATHER_S for every CROWD members, up to LONGEST_GATHER_S.
"""
LONGEST_GATHER_S = 3.0
CROWD = 10
REGATHER_AT_MOST_S = 10.0
"""A running group of more than CROWD members also waits GATHER_S after each new one, but only this long in
all, because its members may have stopped consuming. Otherwise each newcomer would make all others join again.
"""
MAX_REASON = 255

_DEPARTURES = {
    CLOSED_BY_PROGRAM: "left the group",
    SILENT: "sent no heartbeat within its session timeout",
    MISSED_REBALANCE: "did not respond within the rebalance timeout",
}


class Now(NamedTuple):
    """The current time on two clocks: monotonic in seconds, and wall-clock in milliseconds."""

    s: float
    ms: int


class Records(Protocol):
    """The part of `GroupStore` through which a group's state machine reads and writes its records."""

    def existing_or_empty(self, name: str) -> Group: ...

    def write(self, changes: Iterable[Change]) -> None: ...


class ClassicGroup:
    """The state machine of one group that uses Kafka's classic protocol.

    Its methods raise StreamkeepError to refuse a request. Otherwise `join` and `sync` call their `reply`
    callback exactly once, now or later. The caller must not send that reply before all writes so far are
    replicated.
    """

    def __init__(
        self, name: str, records: Records, topics: Topics, new_uuid: Callable[[], str], now_s: float
    ) -> None:
        """Create the state machine. The sessions of members that are already stored start at `now_s`."""
        self.name = name
        self._records = records
        self._topics = topics
        self._new_uuid = new_uuid
        self.last_seen_s = dict.fromkeys(self._members, now_s)
        self.phase_started_s = now_s
        """When the wait for JoinGroup or SyncGroup requests began."""
        self.gathers_until_s: float | None = None
        """The end of the rebalance delay, while the group waits for more members."""
        self._is_forming = False
        """Whether the group was empty when its current join phase began."""
        self._joining: dict[str, JoinReply] = {}
        self._syncing: dict[str, SyncReply] = {}
        self._unsynced: set[str] = set()
        """The members that have not asked for their assignment in this generation."""
        self._offered_ids: dict[str, float] = {}
        """The member ids that were issued to clients but not yet used to join, each with its expiry time."""
        if self.state == CLASSIC_COMPLETING_REBALANCE:
            self._unsynced.update(self._members)

    @property
    def group(self) -> Group:
        return self._records.existing_or_empty(self.name)

    @property
    def state(self) -> ClassicGroupState.ValueType:
        return self.group.record.classic.state

    @property
    def is_idle(self) -> bool:
        """Whether the group has no members and expects none to join, so it can be dropped from memory."""
        return not (self._members or self._offered_ids)

    @property
    def rebalance_timeout_ms(self) -> int:
        return max((each.about.rebalance_timeout_ms for each in self._members.values()), default=0)

    @property
    def awaited(self) -> list[str]:
        """The ids of the members that the rebalance is waiting for.

        In the join phase, these are the members that have not rejoined. In the sync phase, it is the leader.
        """
        if self.state == CLASSIC_PREPARING_REBALANCE:
            return [each for each in self._members if each not in self._joining]
        return [self.group.record.classic.leader] if self.state == CLASSIC_COMPLETING_REBALANCE else []

    def is_waiting(self, member_id: str) -> bool:
        """Return whether the member is waiting for a JoinGroup or SyncGroup response.

        Such a member cannot send heartbeats, so it counts as alive.
        """
        return member_id in self._joining or member_id in self._syncing

    @property
    def _members(self) -> dict[str, ClassicMember]:
        return self.group.classic_members

    # --- JoinGroup ---

    def join(self, request: Join, reply: JoinReply, now: Now) -> None:
        """Handle a JoinGroup request. Call `advance` afterwards, which may end the join phase."""
        check_join(request)
        self.group.check_kind(GroupKind.CLASSIC)
        previous = self._previous_self(request)
        self._check_fits(request, previous)
        about = copy(request.about)
        member_id = request.member_id or f"{about.instance_id or about.client_id}-{self._new_uuid()}"
        if not request.member_id and not about.instance_id and request.requires_member_id:
            self._offer(member_id, now.s + about.session_timeout_ms / 1000)
            raise MemberIdRequiredError(member_id)
        about.joined_ms = now.ms
        if previous is not None:
            about.assignment = previous.about.assignment
            if previous.member_id == member_id:
                about.joined_ms, about.instance_id = previous.about.joined_ms, previous.about.instance_id
        member = ClassicMember(member_id, about)
        cause = self._rebalance_cause(member, previous)
        if cause is None:
            self._join_current_generation(member, previous, request, reply)
        else:
            reason = f"{member_id} {cause}" + (f": {request.reason[:MAX_REASON]}" if request.reason else "")
            self._join_next_generation(member, previous, request.protocol_type, reason, now)
            self._joining[member_id] = reply
        self._offered_ids.pop(member_id, None)
        self.last_seen_s[member_id] = now.s

    def _previous_self(self, request: Join) -> ClassicMember | None:
        """Return the existing member that a JoinGroup request comes from, or None if the member is new.

        A restarted static member has no member id yet, and is found by its instance id.
        """
        if not request.member_id:
            return self._members.get(self.group.instances.get(request.about.instance_id, ""))
        if request.member_id in self._offered_ids and not request.about.instance_id:
            return None
        return self._find(Identity(request.member_id, request.about.instance_id))

    def _check_fits(self, request: Join, previous: ClassicMember | None) -> None:
        others = len(self._members) - (previous is not None)
        own_names, own_bytes = ((), 0) if previous is None else (previous.protocol_names, previous.size_bytes)
        protocol_type = self.group.record.protocol_type
        if self._members and request.protocol_type != protocol_type:
            raise InconsistentGroupProtocolError(
                f"group {self.name} uses protocol type {protocol_type!r}, not {request.protocol_type!r}"
            )
        names = {each.name for each in request.about.protocols}
        supporters = self.group.classic_protocols
        if not any(supporters.get(name, 0) - (name in own_names) == others for name in names):
            raise InconsistentGroupProtocolError(
                f"none of the protocols {sorted(names)} is supported by all members of group {self.name}"
            )
        if others >= MAX_GROUP_MEMBERS:
            raise GroupFullError(f"group {self.name} already has the maximum of {MAX_GROUP_MEMBERS} members")
        if self.group.classic_bytes - own_bytes + request.about.ByteSize() > MAX_GROUP_BYTES:
            raise GroupFullError(
                f"the metadata of the members of group {self.name} would exceed {MAX_GROUP_BYTES} bytes; "
                "use fewer members or smaller subscriptions"
            )

    def _offer(self, member_id: str, until_s: float) -> None:
        if len(self._offered_ids) >= MAX_GROUP_MEMBERS:
            del self._offered_ids[next(iter(self._offered_ids))]
        self._offered_ids[member_id] = until_s

    def _rebalance_cause(self, member: ClassicMember, previous: ClassicMember | None) -> str | None:
        """Return why a member's JoinGroup request triggers a rebalance, or None if it does not."""
        if previous is None:
            return "joined"
        if self.state not in (CLASSIC_STABLE, CLASSIC_COMPLETING_REBALANCE):
            return "rejoined"
        if previous.member_id == member.member_id:
            if member.about.protocols != previous.about.protocols:
                return "rejoined with new metadata"
            is_leader = member.member_id == self.group.record.classic.leader
            return "rejoined as the leader" if is_leader and self.state == CLASSIC_STABLE else None
        return self._replacement_cause(member, previous)

    def _replacement_cause(self, member: ClassicMember, previous: ClassicMember) -> str | None:
        """Return why a restarted static member triggers a rebalance, or None if it keeps its assignment."""
        record = self.group.record
        if self.state != CLASSIC_STABLE:  # The leader is computing an assignment for the old member id.
            return "restarted during a rebalance"
        if record.protocol_type == CONSUMER and member.subscribed != previous.subscribed:
            return "restarted with other topics"
        members = [member if each is previous else each for each in self._members.values()]
        is_same = choose_protocol(members) == record.classic.protocol_name
        return None if is_same else "restarted with other protocols"

    def _join_current_generation(
        self, member: ClassicMember, previous: ClassicMember | None, request: Join, reply: JoinReply
    ) -> None:
        """Answer a JoinGroup request without a rebalance.

        The sender is a member that missed its response, or a new process that replaces a static member.
        """
        record = copy(self.group.record)
        old_leader = record.classic.leader
        succeeds_leader = previous is not None and member.member_id != previous.member_id == old_leader
        if succeeds_leader:
            record.classic.leader = member.member_id
        self._write_member(member, previous, record)
        joined = self._joined(member.member_id)
        if succeeds_leader and request.can_skip_assignment:
            joined = joined._replace(skip_assignment=True)
        elif succeeds_leader:  # Hide that it is the leader, or it would compute an unused assignment.
            joined = joined._replace(leader=old_leader, members=())
        reply(joined)

    def _join_next_generation(
        self, member: ClassicMember, previous: ClassicMember | None, protocol_type: str, reason: str, now: Now
    ) -> None:
        was_empty, state = not self._members, self.state
        record = self._preparing(reason)
        record.protocol_type, record.empty_since_ms = protocol_type, 0
        del record.uncommitted_topic_ids[:], record.log_starts[:]
        self._write_member(member, previous, record)
        if state != CLASSIC_PREPARING_REBALANCE:
            self._begin_join_phase(now)
            self._is_forming = was_empty
        if previous is None:
            self._gather(member, now)
        if earlier := self._joining.pop(member.member_id, None):
            earlier(RebalanceInProgressError(f"{member.member_id} has sent a newer JoinGroup request"))

    def _gather(self, newcomer: ClassicMember, now: Now) -> None:
        """Delay the next generation, in case more members are about to join."""
        others, longest_s = len(self._members) - 1, newcomer.about.rebalance_timeout_ms / 1000
        if self._is_forming:
            wait_s = min(GATHER_S * (1 + others // CROWD), LONGEST_GATHER_S)
        elif others >= CROWD:
            wait_s, longest_s = GATHER_S, min(longest_s, REGATHER_AT_MOST_S)
        else:
            return
        self.gathers_until_s = min(now.s + wait_s, self.phase_started_s + longest_s)

    def _write_member(
        self, member: ClassicMember, previous: ClassicMember | None, record: GroupRecord
    ) -> None:
        """Write the group's record and the member's record, skipping either if it has not changed."""
        changes = [] if record == self.group.record else [group_change(self.name, record)]
        is_successor = previous is not None and previous.member_id != member.member_id
        if previous is not None and is_successor:
            changes.append(classic_member_change(self.name, previous.member_id, None))
        if previous is None or is_successor or previous.about != member.about:
            changes.append(classic_member_change(self.name, member.member_id, member.about))
        self._records.write(changes)
        if previous is not None and is_successor:
            self._end_session(previous.member_id, self._fenced(member.about.instance_id))

    def _preparing(self, reason: str) -> GroupRecord:
        """Return a copy of the group's record in the PreparingRebalance state.

        `reason` is recorded as the cause of the rebalance, unless the group is already in that state.
        """
        record = copy(self.group.record)
        record.assignment_epoch = record.group_epoch
        if self.state != CLASSIC_PREPARING_REBALANCE:
            record.classic.state, record.classic.rebalance_reason = CLASSIC_PREPARING_REBALANCE, reason
        return record

    def _begin_join_phase(self, now: Now) -> None:
        self.phase_started_s, self._is_forming = now.s, False
        self._unsynced.clear()
        syncing, self._syncing = self._syncing, {}
        for member_id, reply in syncing.items():
            self.last_seen_s[member_id] = now.s
            reply(self._rebalancing())

    def advance(self, now: Now) -> None:
        """Begin the next generation if all members have joined."""
        if self.gathers_until_s is not None and now.s < self.gathers_until_s:
            return
        self.gathers_until_s = None
        if self._joining and len(self._joining) == len(self._members):
            self._begin_generation(now)

    def _begin_generation(self, now: Now) -> None:
        record = copy(self.group.record)
        record.group_epoch = record.assignment_epoch = record.group_epoch + 1
        record.classic.state = CLASSIC_COMPLETING_REBALANCE
        record.classic.protocol_name = choose_protocol(self._members.values())
        if record.classic.leader not in self._joining:
            record.classic.leader = next(iter(self._joining))
        self._records.write([group_change(self.name, record)])
        self.phase_started_s, self.gathers_until_s = now.s, None
        self._unsynced = set(self._joining)
        joining, self._joining = self._joining, {}
        for member_id, reply in joining.items():
            self.last_seen_s[member_id] = now.s
            reply(self._joined(member_id))

    def _joined(self, member_id: str) -> Joined:
        record = self.group.record
        protocol_name, leader = record.classic.protocol_name, record.classic.leader
        members = [
            MemberMetadata(each.member_id, each.about.instance_id, each.metadata(protocol_name))
            for each in (self._members.values() if member_id == leader else ())
        ]
        return Joined(member_id, record.group_epoch, record.protocol_type, protocol_name, leader, members)

    # --- SyncGroup ---

    def sync(self, request: Sync, reply: SyncReply, now: Now) -> None:
        """Handle a SyncGroup request. The reply waits until the group's leader has sent the assignments."""
        member_id, record = self.check_member(request.sender).member_id, self.group.record
        if request.protocol_type not in (None, record.protocol_type):
            raise InconsistentGroupProtocolError(
                f"group {self.name} has protocol type {record.protocol_type!r}, but the SyncGroup request "
                "names another type"
            )
        if request.protocol_name not in (None, record.classic.protocol_name):
            raise InconsistentGroupProtocolError(
                f"group {self.name} uses protocol {record.classic.protocol_name!r}, but the SyncGroup "
                "request names another protocol"
            )
        self.last_seen_s[member_id] = now.s
        if self.state == CLASSIC_PREPARING_REBALANCE:
            raise self._rebalancing()
        if self.state == CLASSIC_COMPLETING_REBALANCE and member_id == record.classic.leader:
            self._write_assignments(request)
        self._unsynced.discard(member_id)
        if earlier := self._syncing.pop(member_id, None):
            earlier(RebalanceInProgressError(f"{member_id} has sent a newer SyncGroup request"))
        self._syncing[member_id] = reply
        if self.state == CLASSIC_STABLE:
            syncing, self._syncing = self._syncing, {}
            for each, waiting in syncing.items():
                self.last_seen_s[each] = now.s
                assignment = self._members[each].about.assignment
                waiting(Synced(record.protocol_type, record.classic.protocol_name, assignment))

    def _write_assignments(self, request: Sync) -> None:
        """Store the leader's assignments. A member that the leader omitted gets an empty one."""
        if any(len(each) > MAX_MEMBER_BYTES for each in request.assignments.values()):
            raise InvalidGroupRequestError(f"a member's assignment must not exceed {MAX_MEMBER_BYTES} bytes")
        changes = []
        for member_id, member in self._members.items():
            assignment = request.assignments.get(member_id, b"")
            if assignment != member.about.assignment:
                about: ClassicMemberRecord = copy(member.about)
                about.assignment = assignment
                changes.append(classic_member_change(self.name, member_id, about))
        record = copy(self.group.record)
        record.classic.state = CLASSIC_STABLE
        self._records.write([*changes, group_change(self.name, record)])

    # --- heartbeats and commits ---

    def heartbeat(self, sender: Identity, now: Now) -> None:
        """Renew the member's session. Raises RebalanceInProgressError if it must rejoin."""
        self.last_seen_s[self.check_member(sender).member_id] = now.s
        if self.state == CLASSIC_PREPARING_REBALANCE:
            raise self._rebalancing()

    def check_commit(self, sender: Identity, now: Now) -> None:
        """Raise an error unless the member may commit offsets now.

        A member may commit during the join phase, in which it gives up its partitions, but not while it waits
        for its new assignment. Any client may commit for an empty group, without a generation.
        """
        if sender.generation < 0 and not self.group.member_count:
            return
        self.last_seen_s[self.check_member(sender).member_id] = now.s
        if self.state == CLASSIC_COMPLETING_REBALANCE:
            raise self._rebalancing()

    def check_member(self, sender: Identity) -> ClassicMember:
        """Return the member that sent a request. Raises if it is unknown, fenced or in another generation."""
        member = self._find(sender)
        if sender.generation != self.group.epoch:
            raise IllegalGenerationError(
                f"group {self.name} is in generation {self.group.epoch}, not {sender.generation}"
            )
        return member

    def _find(self, sender: Identity) -> ClassicMember:
        holder = self.group.instances.get(sender.instance_id) if sender.instance_id else sender.member_id
        if holder is None or holder not in self._members:
            raise self._unknown(sender.instance_id or sender.member_id)
        if holder != sender.member_id:
            raise self._fenced(sender.instance_id)
        return self._members[holder]

    # --- departures ---

    def leave(self, sender: Identity, now: Now) -> None:
        """Remove a member from the group. Call `advance` afterwards, which may end the join phase.

        An admin client may identify a static member by its instance id alone.
        """
        if self._offered_ids.pop(sender.member_id, None) is None:
            member_id = sender.member_id or self.group.instances.get(sender.instance_id, "")
            self._remove(self._find(Identity(member_id, sender.instance_id)), CLOSED_BY_PROGRAM, now)

    def tick(self, now: Now) -> None:
        """Enforce the session and rebalance timeouts."""
        self._offered_ids = {each: until_s for each, until_s in self._offered_ids.items() if now.s < until_s}
        for member_id, member in list(self._members.items()):
            silent_ms = (now.s - self.last_seen_s[member_id]) * 1000
            if silent_ms >= member.about.session_timeout_ms and not self.is_waiting(member_id):
                self._remove(member, SILENT, now)
        self.advance(now)
        is_waiting = self._unsynced or self.state == CLASSIC_PREPARING_REBALANCE
        if is_waiting and (now.s - self.phase_started_s) * 1000 >= self.rebalance_timeout_ms:
            self._end_phase(now)

    def next_expiry_s(self) -> float:
        """Return when the first session ends unless it is renewed, or 0 if there is no session."""
        return min(
            (
                self.last_seen_s[member_id] + member.about.session_timeout_ms / 1000
                for member_id, member in self._members.items()
                if not self.is_waiting(member_id)
            ),
            default=0.0,
        )

    def _end_phase(self, now: Now) -> None:
        """End a rebalance phase that has timed out, and continue without the members that did not respond.

        A static member that misses the join phase stays until its session times out, because it may be
        restarting.
        """
        if self.state != CLASSIC_PREPARING_REBALANCE:
            for member_id in sorted(self._unsynced):
                self._remove(self._members[member_id], MISSED_REBALANCE, now)
            return
        for member_id in self.awaited:
            if not self._members[member_id].about.instance_id:
                self._remove(self._members[member_id], MISSED_REBALANCE, now)
        if self._joining:
            self._begin_generation(now)

    def _remove(self, member: ClassicMember, reason: LeaveReason.ValueType, now: Now) -> None:
        member_id, state = member.member_id, self.state
        record = self._preparing(f"{member_id} {_DEPARTURES[reason]}")
        if len(self._members) == 1:
            record.group_epoch = record.assignment_epoch = record.group_epoch + 1
            record.empty_since_ms = now.ms
            record.uncommitted_topic_ids[:] = uncommitted_topics(self.group, self._topics)
            record.classic.CopyFrom(ClassicGroupRecord(state=CLASSIC_EMPTY))
        departure = Departure(
            member_id=member_id,
            client_id=member.about.client_id,
            instance_id=member.about.instance_id,
            reason=reason,
            time_ms=now.ms,
            partitions=sum(map(len, member.assigned.values())) if record.protocol_type == CONSUMER else 0,
        )
        record.departures.insert(0, departure)
        del record.departures[MAX_DEPARTURES:]
        self._records.write(
            [group_change(self.name, record), classic_member_change(self.name, member_id, None)]
        )
        self._end_session(member_id, self._unknown(member_id))
        if state != CLASSIC_PREPARING_REBALANCE:
            self._begin_join_phase(now)

    def stop(self, error: StreamkeepError) -> None:
        """Fail all waiting requests with `error`."""
        for member_id in [*self._joining, *self._syncing]:
            self._end_session(member_id, error)

    def _end_session(self, member_id: str, error: StreamkeepError) -> None:
        self.last_seen_s.pop(member_id, None)
        self._unsynced.discard(member_id)
        if reply := self._joining.pop(member_id, None) or self._syncing.pop(member_id, None):
            reply(error)

    # --- errors ---

    def _rebalancing(self) -> RebalanceInProgressError:
        return RebalanceInProgressError(f"group {self.name} is rebalancing")

    def _unknown(self, member: str) -> UnknownMemberError:
        return UnknownMemberError(f"group {self.name} has no member {member}")

    def _fenced(self, instance_id: str) -> FencedInstanceError:
        return FencedInstanceError(f"a newer process has joined {self.name} as {instance_id}")


def choose_protocol(members: Collection[ClassicMember]) -> str:
    """Choose the group's protocol (for consumers, the assignor) from those that all members support.

    Each member votes for the one that it prefers. Ties are broken by name, so the result is deterministic.
    """
    supported = set.intersection(*(set(each.protocol_names) for each in members))
    votes = Counter(next(name for name in each.protocol_names if name in supported) for each in members)
    return min(votes, key=lambda name: (-votes[name], name))
