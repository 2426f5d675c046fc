"""The membership protocol of consumer groups whose partitions the broker assigns (KIP-848).

When a member joins, releases partitions or times out, `membership` and `assignment` compute the state
changes. The changes are appended to the log and applied in the same event loop iteration. Messages to members
are delayed until the changes are replicated, so a broker that takes over the group knows everything that the
members were told.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Iterable
from functools import partial
from math import inf
from typing import cast

from streamkeep_broker.groups.assignment import is_outdated, rebalance, release
from streamkeep_broker.groups.describe import make_assignment
from streamkeep_broker.groups.group import Group, GroupKind, Member, Partition
from streamkeep_broker.groups.membership import (
    MAX_SESSION_TIMEOUT_MS,
    MIN_SESSION_TIMEOUT_MS,
    check_join,
    join,
    leave,
    raise_epoch,
    resubscribe,
)
from streamkeep_broker.groups.offsets import uncommitted_topics
from streamkeep_broker.groups.orphans import OrphanAborts
from streamkeep_broker.groups.pending_offsets import blocking_transactions
from streamkeep_broker.groups.presence import (
    WORKER_QUIET_S,
    WORKER_RECONNECT_S,
    MemberStream,
    Presence,
    WorkerStream,
)
from streamkeep_broker.groups.records import Change
from streamkeep_broker.groups.store import GroupEnvironment, GroupStore
from streamkeep_common.errors import (
    FencedInstanceError,
    StreamkeepError,
    UnavailableError,
    UnknownMemberError,
)
from streamkeep_common.queues import CONFIRMATION_LASTS_S
from streamkeep_common.seams import Clock
from streamkeep_proto.v1.groups_pb2 import (
    JoinAccepted,
    JoinGroup,
    LeaveGroup,
    LeaveReason,
    MemberHeartbeat,
    MemberResponse,
    OwnedPartitions,
    Subscription,
)

MAX_HEARTBEAT_MS = 3_000
GATHER_S = 0.05
"""How long a new group waits for another member before it computes its first assignment.

Consumers tend to start together, and the first one would otherwise have to release most of its partitions
again.
"""
GATHER_AT_MOST_S = 0.2

_logger = logging.getLogger(__name__)


class ConsumerGroups:
    """Manages the members of the consumer groups in one `__consumer_offsets` partition.

    Its methods raise StreamkeepError if they refuse a request, or cannot append a change to the log.
    """

    def __init__(self, store: GroupStore, orphans: OrphanAborts, environment: GroupEnvironment) -> None:
        self.presences: dict[tuple[str, str], Presence] = {}
        """The session state of each member, keyed by group name and member id."""
        self._store = store
        self._orphans = orphans
        self._environment = environment
        self._topics = environment.topics
        self._clock = environment.clock
        self._retention_clock = environment.retention_clock
        self._rebalances = _RebalanceScheduler(self.rebalance, environment.clock)
        self._must_check_topics = False
        self._withheld: dict[str, dict[str, None]] = {}
        """For each group, the members whose next assignment is delayed until a transaction ends."""

    # --- lifecycle ---

    def start(self) -> None:
        """Start serving once the groups are loaded from the log.

        Members get their session timeout to reconnect, plus the time (`GroupEnvironment.takeover_s`) for
        which the previous group host may not know that it was replaced, and may still answer
        heartbeats. A queue's workers get WORKER_RECONNECT_S at most, unless the takeover leaves too little.
        """
        now_s = self._clock.monotonic()
        replaced_s = now_s + self._environment.takeover_s()
        workers_by_s = max(now_s + WORKER_RECONNECT_S, replaced_s + CONFIRMATION_LASTS_S)
        for group in self._store.groups:
            reconnect_by_s = inf if group.queue is None else workers_by_s
            for member_id in group.members:
                self.presences[group.name, member_id] = Presence(replaced_s, reconnect_by_s)
        self.topics_changed()

    def stop(self, error: StreamkeepError) -> None:
        """End all member sessions with `error`."""
        self._rebalances.stop()
        presences, self.presences = self.presences, {}
        for presence in presences.values():
            if presence.stream is not None:
                presence.stream.end(error)

    def tick(self) -> None:
        """Remove expired members and retry failed writes."""
        now_s = self._clock.monotonic()
        for name, member_id in [key for key, each in self.presences.items() if each.needs_check(now_s)]:
            self._check_member(name, member_id)
        for group in self._store.groups:
            self._rebalances.schedule(group)
        if self._must_check_topics:
            self.topics_changed()

    # --- members ---

    def join(
        self,
        request: JoinGroup,
        stream: MemberStream,
        principal: str = "",
        host: str = "",
        principal_groups: Iterable[str] = (),
    ) -> None:
        """Handle a join from a new or reconnecting member."""
        check_join(request)
        name, member_id = request.group, request.member_id
        group = self._store.existing_or_empty(name)
        replaced = group.instances.get(request.instance_id, member_id)
        timeout_ms = self._session_timeout_ms(request)
        changes = join(
            group,
            request,
            session_timeout_ms=timeout_ms,
            now_ms=self._retention_clock.stamp_ms(),
            principal=principal,
            host=host,
            principal_groups=self._environment.topics.groups_to_store(request.subscription, principal_groups),
        )
        self._store.write(changes)
        if not changes:  # The response has committed offsets and renews the session, so it must not be stale.
            self._store.confirm_leadership()
        if principal and request.subscription.pattern:  # Its ACLs may have changed since it last joined.
            self._must_check_topics = True
        if replaced != member_id:
            fenced = FencedInstanceError(f"another process has joined {name} as {request.instance_id}")
            self._end_session(name, replaced, fenced)
            self._orphans.start(group)
        group, member, presence = self._find(name, member_id)
        if presence.stream is not None:
            presence.stream.end(
                UnavailableError(
                    "this session was closed because the same group member has opened a newer session"
                )
            )
        presence.connect(stream, self._clock.monotonic())
        self._store.when_stored(
            partial(stream.send, MemberResponse(accepted=self._accepted(request, timeout_ms)))
        )
        owned = {(topic.topic_id, number) for topic in request.owned for number in topic.partitions}
        self.release(group, member, [each for each in member.releasing if each not in owned])
        if presence.awaits_first_assignment and (member.epoch or group.is_settled):
            self._send_assignment(group, member)
        self._rebalances.schedule(group)

    def disconnected(self, group: str, member_id: str, stream: MemberStream) -> None:
        """Handle the loss of a member's connection.

        A dynamic member is removed from the group unless it reconnects within a grace period.
        """
        presence = self.presences.get((group, member_id))
        if presence is not None and presence.stream is stream:
            presence.disconnect(self._clock.monotonic())
            grace_s = self._environment.grace_ms / 1000 + 0.002  # timers may fire slightly early
            asyncio.get_running_loop().call_later(grace_s, self._check_member, group, member_id)

    def renew_session(self, group: str, member_id: str) -> None:
        """Renew the member's session. Any request from the member counts as a heartbeat."""
        self._find(group, member_id)[2].last_seen_s = self._clock.monotonic()

    def heartbeat(self, group: str, member_id: str, heartbeat: MemberHeartbeat) -> None:
        """Respond to a member's heartbeat."""
        # A response lets the member keep consuming, so a broker that may have been replaced as the group
        # coordinator must first confirm its leadership.
        presence = self._find(group, member_id)[2]
        presence.heartbeat(heartbeat, self._clock.monotonic())
        if presence.stream is None:
            return
        respond = partial(presence.stream.send, MemberResponse(heartbeat=heartbeat.number))
        if self._environment.has_lease():
            respond()
        else:
            self._store.confirm_leadership()
            self._store.when_stored(respond)

    def subscribe(
        self,
        group_name: str,
        member_id: str,
        subscription: Subscription,
        principal_groups: Iterable[str] = (),
    ) -> None:
        """Store the member's subscription and its token's groups, if they differ."""
        group, member, _ = self._find(group_name, member_id)
        stored = self._environment.topics.groups_to_store(subscription, principal_groups)
        if subscription != member.about.subscription or stored != list(member.about.principal_groups):
            self._store.write(resubscribe(group, member, subscription, stored))
            self._rebalances.schedule(group)

    def owns(self, group_name: str, member_id: str, owned: OwnedPartitions) -> None:
        """Record which partitions the member still owns, and give those it released to their new owners."""
        group, member, presence = self._find(group_name, member_id)
        partitions = ((topic.topic_id, number) for topic in owned.topics for number in topic.partitions)
        presence.owns(partitions, owned.assignment)
        self._try(
            partial(self.release, group, member, presence.released(member)),
            f"release partitions in {group_name}",
        )

    def leave(self, group_name: str, member_id: str, request: LeaveGroup) -> None:
        """Handle a member's request to leave, and end its session once the change is replicated.

        A static member that sets `request.keeps_place` stays in the group, with its partitions, until its
        session times out.
        """
        group, member, presence = self._find(group_name, member_id)
        stream = presence.stream
        if request.keeps_place and member.about.instance_id:
            presence.disconnect(self._clock.monotonic())
        else:
            presence.stream = None  # Keeps `remove` from ending the session with an error.
            try:
                self.remove(group, member, request.reason)
            except StreamkeepError:
                presence.stream = stream  # Lets `disconnected` start the grace period.
                raise
        if stream is not None:
            self._store.when_stored(partial(stream.end, None), stream.end)

    def _check_member(self, group_name: str, member_id: str) -> None:
        """Remove the member if its session has expired.

        Otherwise, wait for a quiet worker, and store any release of partitions that is not stored yet.
        """
        presence, group = self.presences.get((group_name, member_id)), self._store.groups.get(group_name)
        if presence is None or group is None:
            return
        member = group.members[member_id]
        presence.timeout_s = member.about.session_timeout_ms / 1000
        if group.queue is not None:
            presence.timeout_s = min(presence.timeout_s, WORKER_QUIET_S)
        now_s = self._clock.monotonic()
        reason = presence.removal_reason(member, now_s, self._environment.grace_ms / 1000)
        if reason is None:
            is_quiet_worker = group.queue is not None and now_s >= presence.last_seen_s + WORKER_QUIET_S
            if is_quiet_worker and presence.stream is not None:
                cast("WorkerStream", presence.stream).wait_for_worker()
            if released := presence.released(member):
                self._try(
                    partial(self.release, group, member, released), f"release partitions in {group_name}"
                )
        elif self._try(partial(self.remove, group, member, reason), f"remove {member_id} from {group_name}"):
            _logger.info(
                "removed member %s from group %s: %s", member_id, group_name, LeaveReason.Name(reason).lower()
            )

    def remove(self, group: Group, member: Member, reason: LeaveReason.ValueType) -> None:
        """Remove the member from the group, free its partitions and end its session."""
        now_ms, uncommitted = self._retention_clock.stamp_ms(), uncommitted_topics(group, self._topics)
        self._store.write(leave(group, member, reason, now_ms=now_ms, uncommitted=uncommitted))
        self._end_session(
            group.name,
            member.member_id,
            UnknownMemberError(f"this member was removed from group {group.name}"),
        )
        self._orphans.start(group)
        self._rebalances.schedule(group)

    def _end_session(self, group: str, member_id: str, error: StreamkeepError) -> None:
        """End the session of a removed member with `error`, if it is still connected."""
        presence = self.presences.pop((group, member_id), None)
        if presence is not None and presence.stream is not None:
            self._store.when_stored(partial(presence.stream.end, error), presence.stream.end)

    def release(self, group: Group, member: Member, partitions: Collection[Partition]) -> None:
        """Take revoked partitions from the member and give them to their target owners."""
        if partitions:
            self._store.write(release(group, member, partitions))

    def _find(self, group_name: str, member_id: str) -> tuple[Group, Member, Presence]:
        group = self._store.groups.get(group_name)
        if group is None or member_id not in group.members:
            raise UnknownMemberError(f"group {group_name} has no member {member_id}")
        presence = self.presences.get((group_name, member_id))
        if presence is None:
            presence = self.presences[group_name, member_id] = Presence(self._clock.monotonic())
        return group, group.members[member_id], presence

    def _session_timeout_ms(self, request: JoinGroup) -> int:
        asked = request.session_timeout_ms or self._environment.session_timeout_ms
        return min(max(asked, MIN_SESSION_TIMEOUT_MS), MAX_SESSION_TIMEOUT_MS)

    def _accepted(self, request: JoinGroup, timeout_ms: int) -> JoinAccepted:
        return JoinAccepted(
            session_timeout_ms=timeout_ms,
            heartbeat_interval_ms=min(MAX_HEARTBEAT_MS, timeout_ms // 3),
            grace_ms=timeout_ms if request.instance_id else self._environment.grace_ms,
            is_queue=request.HasField("queue"),
        )

    # --- assignment ---

    def topics_changed(self) -> None:
        """Schedule a rebalance of the groups whose topics or partitions have changed."""
        self._must_check_topics = False
        for group in list(self._store.groups):
            if group.kind is GroupKind.SHARE:
                continue
            if group.members and group.is_settled and is_outdated(group, self._topics):
                raised = partial(self._store.write, [raise_epoch(group)])
                if not self._try(raised, f"start a rebalance of {group.name}"):
                    self._must_check_topics = True
            self._rebalances.schedule(group)

    def rebalance(self, name: str) -> None:
        """Compute and store the group's target assignment now, unless it is up to date."""
        group = self._store.groups.get(name)
        if group is None or group.is_settled:
            return
        if self._try(lambda: self._store.write(rebalance(group, self._topics)), f"rebalance {name}"):
            for member in group.members.values():
                if self._find(name, member.member_id)[2].awaits_first_assignment:
                    self._send_assignment(group, member)

    def changed(self, change: Change) -> None:
        """React to a change in a group's stored state by sending assignments to the affected members.

        A changed assignment is sent to its member. A change to a transactional producer may unblock
        assignments that were held back until its transaction ended.
        """
        key, value = change
        kind = key.WhichOneof("key")
        if kind == "member" and (presence := self.presences.get((key.member.group, key.member.member_id))):
            presence.timeout_s = 0.0
        elif value is not None and kind == "assignment":
            group, member, _ = self._find(key.assignment.group, key.assignment.member_id)
            self._send_assignment(group, member)
        elif self._withheld and kind == "producer":
            self._send_withheld(key.producer.group)

    def _send_withheld(self, name: str) -> None:
        group = self._store.groups.get(name)
        for member_id in self._withheld.pop(name, ()):
            if group is not None and member_id in group.members:
                self._send_assignment(group, group.members[member_id])

    def _send_assignment(self, group: Group, member: Member) -> None:
        if blocking_transactions(group, member):
            self._withheld.setdefault(group.name, {})[member.member_id] = None
            return
        presence = self._find(group.name, member.member_id)[2]
        number = presence.next_assignment_number(member, self._clock.monotonic())
        if presence.stream is not None and number is not None:
            assignment = make_assignment(group, member, self._topics, number)
            self._store.when_stored(partial(presence.stream.send, MemberResponse(assignment=assignment)))

    def _try(self, write: Callable[[], None], action: str) -> bool:
        """Call `write`, which stores a change to a group, and return whether it succeeded.

        A failed write is retried later by the periodic `tick`.
        """
        try:
            write()
        except StreamkeepError as error:
            _logger.info("could not %s, will retry: %s", action, error)
            return False
        return True


class _RebalanceScheduler:
    """Calls `rebalance` with a group's name when its rebalance is due."""

    def __init__(self, rebalance: Callable[[str], None], clock: Clock) -> None:
        self._rebalance = rebalance
        self._clock = clock
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._gathered_until_s: dict[str, float] = {}

    def schedule(self, group: Group) -> None:
        """Schedule a rebalance, unless the group's assignment is up to date."""
        if group.is_settled:
            return
        if group.name in self._timers:
            self._timers[group.name].cancel()
        delay_s = 0.0
        if group.members and not group.holders and group.queue is None:
            now_s = self._clock.monotonic()
            until_s = self._gathered_until_s.setdefault(group.name, now_s + GATHER_AT_MOST_S)
            delay_s = min(GATHER_S, max(0.0, until_s - now_s))
        timer = asyncio.get_running_loop().call_later(delay_s, self._run, group.name)
        self._timers[group.name] = timer

    def stop(self) -> None:
        """Cancel all scheduled rebalances."""
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()

    def _run(self, name: str) -> None:
        del self._timers[name]
        self._gathered_until_s.pop(name, None)
        self._rebalance(name)
