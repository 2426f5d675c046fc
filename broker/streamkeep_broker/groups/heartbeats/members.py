"""Handles ConsumerGroupHeartbeat requests, with which members join, follow assignments and leave."""

from __future__ import annotations

import logging
from collections.abc import Container
from copy import copy
from dataclasses import dataclass
from typing import NamedTuple

from streamkeep_broker.groups.classic.requests import Identity
from streamkeep_broker.groups.consumer_groups import ConsumerGroups
from streamkeep_broker.groups.group import Group, GroupKind, Member, Partition
from streamkeep_broker.groups.heartbeats.reconciliation import Reconciliation, stored_unconfirmed
from streamkeep_broker.groups.presence import Presence
from streamkeep_broker.groups.records import as_columns, member_change
from streamkeep_broker.groups.store import GroupEnvironment, GroupStore
from streamkeep_common.errors import (
    FencedInstanceError,
    FencedMemberEpochError,
    GroupLoadingError,
    StreamkeepError,
    UnavailableError,
    UnknownMemberError,
)
from streamkeep_proto.v1.group_records_pb2 import ConsumerMemberRecord
from streamkeep_proto.v1.groups_pb2 import (
    CLOSED_BY_PROGRAM,
    MISSED_REBALANCE,
    JoinGroup,
    LeaveGroup,
    MemberResponse,
    Subscription,
)

JOIN_EPOCH = 0
STATIC_LEAVE_EPOCH = -2
"""The epoch with which a static member leaves temporarily and keeps its partitions."""

INTERVAL_MS = 2_000
# A shorter interval is risky: librdkafka uses it as the request timeout, and a response awaits replication.
RECONCILING_INTERVAL_MS = 500
"""The heartbeat interval of a member that does not own its target assignment yet."""

_logger = logging.getLogger(__name__)


class UnreleasedInstanceError(FencedInstanceError):
    advice = "Stop the other process first, or give each process its own group.instance.id."


@dataclass(frozen=True, slots=True, kw_only=True)
class Heartbeat:
    """A ConsumerGroupHeartbeat or ShareGroupHeartbeat. A field is None if it has not changed."""

    group: str
    member_id: str
    epoch: int
    instance_id: str = ""
    topics: list[str] | None = None
    pattern: str | None = None
    assignor: str | None = None
    owned: frozenset[Partition] | None = None
    rack: str = ""
    rebalance_timeout_ms: int = 0
    session_timeout_ms: int = 0
    client_id: str = ""
    peer: str = ""
    principal: str = ""
    """The client's principal if ACLs are enforced, and otherwise empty."""
    host: str = ""
    principal_groups: frozenset[str] = frozenset()


class HeartbeatResult(NamedTuple):
    """The response to a heartbeat. `assignment` is None if the client already has its latest assignment."""

    epoch: int
    interval_ms: int = 0
    assignment: frozenset[Partition] | None = None


class PolledSession:
    """The session of a Kafka client that sends heartbeats.

    It has the interface of the gRPC stream through which the broker pushes messages to a Streamkeep consumer,
    but sends nothing, because Kafka clients only poll.
    """

    def __init__(self, peer: str) -> None:
        self.peer = peer

    def send(self, response: MemberResponse) -> None:
        """Discard `response`. A Kafka client learns of changes from the reply to its next heartbeat."""

    def end(self, error: StreamkeepError | None) -> None:
        """Do nothing, because the client's next heartbeat finds that the member is gone."""


class _Session(PolledSession):
    """The session of a KIP-848 client."""

    def __init__(self, peer: str) -> None:
        super().__init__(peer)
        self.reconciliation = Reconciliation()

    @property
    def was_assigned(self) -> bool:
        """Whether the client has been sent an assignment in this session."""
        return self.reconciliation.epoch > JOIN_EPOCH


class HeartbeatMembers:
    """Serves the KIP-848 clients of the groups in one `__consumer_offsets` partition."""

    def __init__(self, store: GroupStore, consumers: ConsumerGroups, environment: GroupEnvironment) -> None:
        self._store = store
        self._consumers = consumers
        self._environment = environment
        self._topics = environment.topics

    async def heartbeat(self, request: Heartbeat) -> HeartbeatResult:
        """Handle a KIP-848 heartbeat, and return or raise once the group's state is replicated."""
        try:
            return self._handle(request)
        finally:
            if not self._environment.has_lease():
                self._store.confirm_leadership()
            await self._store.wait_until_stored()

    def remove(self, name: str, target: Identity) -> None:
        """Remove a member at an admin client's request, which may name a static member by its instance id."""
        group = self._store.existing_or_empty(name)
        member_id = target.member_id or group.instances.get(target.instance_id, "")
        self._consumers.remove(group, _find(group, member_id, target.instance_id), CLOSED_BY_PROGRAM)

    def _handle(self, request: Heartbeat) -> HeartbeatResult:
        group = self._store.existing_or_empty(request.group)
        group.check_kind(GroupKind.CONSUMER)
        if request.epoch == JOIN_EPOCH:
            session = self._join(group, request)
            group = self._store.existing(request.group)
            return self._reconcile(group, group.members[request.member_id], session.reconciliation, request)
        if request.epoch < JOIN_EPOCH:
            member = _find(group, request.member_id, request.instance_id)
            self._leave(group, member, keeps_place=request.epoch == STATIC_LEAVE_EPOCH)
            return HeartbeatResult(request.epoch)
        member = check_sender(group, Identity(request.member_id, request.instance_id, request.epoch))
        session = self._continue(group, member, request)
        subscription = _subscription(request, member.about.subscription)
        self._consumers.subscribe(group.name, member.member_id, subscription, request.principal_groups)
        return self._reconcile(group, member, session.reconciliation, request)

    def _join(self, group: Group, request: Heartbeat) -> _Session:
        self._check_instance_is_free(group, request)
        join = JoinGroup(
            group=group.name,
            member_id=request.member_id,
            instance_id=request.instance_id,
            subscription=_subscription(request, Subscription()),
            session_timeout_ms=request.session_timeout_ms,
            max_processing_ms=request.rebalance_timeout_ms,
            client_id=request.client_id,
            rack=request.rack,
        )
        presence = self._consumers.presences.get((group.name, request.member_id))
        session = _Session(request.peer)
        if presence is not None and isinstance(presence.stream, _Session) and presence.stream.was_assigned:
            # This may be a delayed copy of the first join, so it does not prove that the client owns nothing.
            session = presence.stream
            session.reconciliation.forget_report(self._now_s())
            for topic_id, numbers in as_columns(group.members[request.member_id].held):
                join.owned.add(topic_id=topic_id, partitions=numbers)
        self._consumers.join(join, session, request.principal, request.host, request.principal_groups)
        return session

    def _check_instance_is_free(self, group: Group, request: Heartbeat) -> None:
        """Raise if the instance id of a joining static member is in use by another connected member.

        Just after this broker has taken over the group, a member that has not reconnected yet counts as
        connected.
        """
        holder = group.instances.get(request.instance_id, request.member_id)
        if holder == request.member_id or group.members[holder].about.has_left:
            return
        presence = self._presence(group, holder)
        if presence.stream is not None:
            raise UnreleasedInstanceError(
                f"instance id {request.instance_id} is in use by member {holder} of group {group.name}"
            )
        if presence.broken_at_s is None:  # The group has just moved here, and the holder may still be alive.
            raise GroupLoadingError(
                f"waiting for the previous member with instance id {request.instance_id} to time out"
            )

    def _continue(self, group: Group, member: Member, request: Heartbeat) -> _Session:
        """Validate an existing member's heartbeat, renew its session, and return that session."""
        presence, now_s = self._presence(group, member.member_id), self._now_s()
        if any(group.holders.get(each, member.member_id) != member.member_id for each in request.owned or ()):
            raise FencedMemberEpochError(
                f"the heartbeat lists partitions that now belong to another member of {group.name}; give "
                "them up and rejoin the group"
            )
        if presence.stream is None and presence.broken_at_s is None and not member.about.has_left:
            presence.connect(_Session(request.peer), now_s)
        session = presence.stream
        if not isinstance(session, _Session) or request.epoch < session.reconciliation.client_epoch:
            raise FencedMemberEpochError(f"epoch {request.epoch} of member {member.member_id} is outdated")
        if request.epoch > session.reconciliation.epoch:
            session.reconciliation.resume(member, request.epoch, now_s)
        session.peer, presence.last_seen_s = request.peer, now_s
        session.reconciliation.report(request.epoch, request.owned, now_s)
        return session

    def _reconcile(
        self, group: Group, member: Member, state: Reconciliation, request: Heartbeat
    ) -> HeartbeatResult:
        """Free the partitions that the client has released, and choose the assignment to respond with."""
        self._consumers.rebalance(group.name)
        if not member.epoch:
            raise UnavailableError(f"the assignment of group {group.name} could not be stored")
        if not state.is_acknowledged:
            state.check_acknowledged(self._awaited_topics(member), self._topics.image.topics, self._now_s())
        self._consumers.release(group, member, state.released(member, self._now_s()))
        self._store_unconfirmed(group, member, state)
        has_changed = state.advance(member)
        self._check_progress(group, member, state, request)
        has_assignment = state.is_acknowledged and request.epoch == state.epoch and request.owned is None
        is_done = state.is_acknowledged and state.partitions == member.target
        return HeartbeatResult(
            state.epoch,
            min(INTERVAL_MS if is_done else RECONCILING_INTERVAL_MS, member.about.session_timeout_ms // 3),
            None if has_assignment and not has_changed else state.partitions,
        )

    def _awaited_topics(self, member: Member) -> Container[bytes]:
        """Return the ids of the topics in which the client must acknowledge its assigned partitions."""
        return {topic.topic_id for topic in self._topics.subscribed(member.about).values()}

    def _store_unconfirmed(self, group: Group, member: Member, state: Reconciliation) -> None:
        """Store the member's assigned but unacknowledged partitions, so that they survive a failover."""
        if state.unconfirmed != stored_unconfirmed(member):
            about = copy(member.about)
            about.ClearField("unconfirmed")
            for topic_id, numbers in as_columns(state.unconfirmed):
                about.unconfirmed.add(topic_id=topic_id, partitions=numbers)
            self._store.write([member_change(group.name, member.member_id, about)])

    def _check_progress(
        self, group: Group, member: Member, state: Reconciliation, request: Heartbeat
    ) -> None:
        """Remove the member and raise if it has kept revoked partitions beyond its rebalance timeout.

        Also raises to make the client resend its list of owned partitions, when the broker needs that list.
        """
        if state.is_overdue(member, self._now_s()):
            self._consumers.remove(group, member, MISSED_REBALANCE)
            _logger.info(
                "removed member %s from group %s: missed_rebalance (it kept revoked partitions too long)",
                member.member_id,
                group.name,
            )
            raise FencedMemberEpochError(
                "the member did not release its partitions within its rebalance timeout"
            )
        if request.owned is None and state.needs_report(member, self._now_s()):
            # Clients send all fields again after an error. The protocol has no other way to ask for them.
            raise UnavailableError(
                "the group host needs to know which partitions this member owns; send a heartbeat "
                "that lists them"
            )

    def _leave(self, group: Group, member: Member, *, keeps_place: bool) -> None:
        request = LeaveGroup(reason=CLOSED_BY_PROGRAM, keeps_place=keeps_place)
        if keeps_place:
            self._consumers.release(group, member, member.releasing)
            about = ConsumerMemberRecord(has_left=True)
            about.MergeFrom(member.about)
            self._store.write([member_change(group.name, member.member_id, about)])
        self._consumers.leave(group.name, member.member_id, request)

    def _presence(self, group: Group, member_id: str) -> Presence:
        return self._consumers.presences.setdefault((group.name, member_id), Presence(self._now_s()))

    def _now_s(self) -> float:
        return self._environment.clock.monotonic()


def check_sender(group: Group, sender: Identity) -> Member:
    """Return the member that a KIP-848 client's request names. `sender.generation` is its member epoch.

    An epoch below the member's is accepted, because the client may not have received the latest one yet.
    """
    member = _find(group, sender.member_id, sender.instance_id)
    if not 0 < sender.generation <= member.epoch:
        raise FencedMemberEpochError(
            f"member {member.member_id} of {group.name} is at epoch {member.epoch}, not {sender.generation}"
        )
    return member


def _find(group: Group, member_id: str, instance_id: str) -> Member:
    """Return the member with this id. Raises UnknownMemberError if the group has no such member.

    Raises FencedInstanceError if another member has `instance_id`, which is empty for a dynamic member.
    """
    if group.instances.get(instance_id, member_id) != member_id:
        raise FencedInstanceError(f"another process has joined {group.name} as {instance_id}")
    member = group.members.get(member_id)
    if member is None or instance_id not in ("", member.about.instance_id):
        raise UnknownMemberError(f"group {group.name} has no member {member_id or instance_id}")
    return member


def _subscription(request: Heartbeat, previous: Subscription) -> Subscription:
    return Subscription(
        topics=previous.topics if request.topics is None else sorted(set(request.topics)),
        pattern=previous.pattern if request.pattern is None else request.pattern,
        assignor=previous.assignor if request.assignor is None else request.assignor,
    )
