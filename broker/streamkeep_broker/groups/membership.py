"""Handles members that join, rejoin, replace a static member, or leave a group with broker-side assignment.

The functions return `__consumer_offsets` records (changes) for the caller to write and apply. A change that
needs a rebalance increments the group epoch. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Sequence

from streamkeep_broker.groups.group import CONSUMER, Group, GroupKind, Member, assignment_record
from streamkeep_broker.groups.pending_offsets import untie_idle
from streamkeep_broker.groups.records import (
    Change,
    assignment_change,
    group_change,
    member_change,
)
from streamkeep_broker.groups.topics import check_subscription
from streamkeep_common.errors import (
    FencedInstanceError,
    FencedMemberEpochError,
    GroupFullError,
    InvalidGroupRequestError,
    UnknownMemberError,
)
from streamkeep_common.limits import MAX_GROUP_MEMBERS, MAX_GROUP_NAME, MAX_MEMBER_ID
from streamkeep_proto.v1.group_records_pb2 import ConsumerMemberRecord, GroupRecord
from streamkeep_proto.v1.groups_pb2 import (
    CLOSED_BY_PROGRAM,
    REPLACED,
    Departure,
    JoinGroup,
    LeaveReason,
    Subscription,
)

MAX_DEPARTURES = 10
MIN_SESSION_TIMEOUT_MS = 1_000
MAX_SESSION_TIMEOUT_MS = 30 * 60_000


def check_join(request: JoinGroup) -> None:
    """Raise InvalidGroupRequestError if the join request is invalid."""
    check_name("a group name", request.group)
    if not 1 <= len(request.member_id) <= MAX_MEMBER_ID:
        raise InvalidGroupRequestError(f"a member id must have 1 to {MAX_MEMBER_ID} characters")
    for what, text in (("an instance id", request.instance_id), ("a client id", request.client_id)):
        if text:
            check_name(what, text)
    if len(request.rack) > MAX_GROUP_NAME:
        raise InvalidGroupRequestError(f"a rack must have at most {MAX_GROUP_NAME} characters")
    if request.member_epoch < 0 or request.session_timeout_ms < 0 or request.max_processing_ms < 0:
        raise InvalidGroupRequestError("the member epoch and timeouts must not be negative")
    check_subscription(request.subscription)


def check_name(what: str, name: str) -> None:
    """Raise InvalidGroupRequestError unless `name` has 1 to 249 printable characters."""
    if not 1 <= len(name) <= MAX_GROUP_NAME or not name.isprintable():
        raise InvalidGroupRequestError(
            f"{what} must have 1 to {MAX_GROUP_NAME} printable characters, got {name[:40]!r}"
        )


def join(
    group: Group,
    request: JoinGroup,
    *,
    session_timeout_ms: int,
    now_ms: int,
    principal: str = "",
    host: str = "",
    principal_groups: Sequence[str] = (),
) -> list[Change]:
    """Return the changes that add or update a joining member, or an empty list if it rejoins unchanged."""
    about = ConsumerMemberRecord(
        instance_id=request.instance_id,
        client_id=request.client_id,
        rack=request.rack,
        subscription=request.subscription,
        session_timeout_ms=session_timeout_ms,
        max_processing_ms=request.max_processing_ms,
        joined_ms=now_ms,
        principal=principal,
        host=host,
        principal_groups=principal_groups,
    )
    group.check_kind(GroupKind.QUEUE if request.HasField("queue") else GroupKind.CONSUMER)
    member = group.members.get(request.member_id)
    if member is not None:
        return _rejoin(group, member, request, about)
    holder = group.members.get(group.instances.get(request.instance_id, ""))
    if request.member_epoch:
        if holder is not None:
            raise FencedInstanceError(f"a newer process has joined {group.name} as {request.instance_id}")
        raise UnknownMemberError(f"group {group.name} has no member {request.member_id}")
    if holder is not None:
        return _replace(group, holder, request.member_id, about, now_ms)
    if len(group.members) >= MAX_GROUP_MEMBERS:
        raise GroupFullError(f"group {group.name} already has the maximum of {MAX_GROUP_MEMBERS} members")
    return [raise_epoch(group), member_change(group.name, request.member_id, about)]


def resubscribe(
    group: Group, member: Member, subscription: Subscription, principal_groups: Sequence[str] = ()
) -> list[Change]:
    """Return the changes that store a member's new subscription, and trigger a rebalance if it differs."""
    check_subscription(subscription)
    about = ConsumerMemberRecord()
    about.CopyFrom(member.about)
    about.subscription.CopyFrom(subscription)
    about.principal_groups[:] = principal_groups
    return _update_member(group, member, about)


def leave(
    group: Group, member: Member, reason: LeaveReason.ValueType, *, now_ms: int, uncommitted: Sequence[bytes]
) -> list[Change]:
    """Return the changes that remove the member and free its partitions.

    `uncommitted` comes from `offsets.uncommitted_topics`.
    """
    gone = _departure(member, reason, now_ms)
    empty_since_ms = now_ms if len(group.members) == 1 else 0
    return [
        raise_epoch(group, departure=gone, empty_since_ms=empty_since_ms, uncommitted=uncommitted),
        *(untie_idle(group, member) if reason == CLOSED_BY_PROGRAM else ()),
        *_forget(group, member),
    ]


def raise_epoch(
    group: Group,
    *,
    departure: Departure | None = None,
    empty_since_ms: int = 0,
    uncommitted: Sequence[bytes] = (),
) -> Change:
    """Return the change that increments the group epoch, which triggers a rebalance."""
    record = GroupRecord(
        protocol_type=group.record.protocol_type if group.is_permanent else CONSUMER,
        group_epoch=group.record.group_epoch + 1,
        assignment_epoch=group.record.assignment_epoch,
        assignor=group.record.assignor,
        empty_since_ms=empty_since_ms,
        departures=_departures(group, departure),
        uncommitted_topic_ids=uncommitted,
    )
    if group.kind is GroupKind.SHARE:  # Its members do not compete for partitions, so it never rebalances.
        record.assignment_epoch = record.group_epoch
    return group_change(group.name, record)


def _rejoin(group: Group, member: Member, request: JoinGroup, about: ConsumerMemberRecord) -> list[Change]:
    if request.member_epoch > member.epoch:
        raise FencedMemberEpochError(
            f"{request.member_id} of {group.name} is at epoch {member.epoch}, not {request.member_epoch}"
        )
    for topic in request.owned:
        for number in topic.partitions:
            holder = group.holders.get((topic.topic_id, number), member.member_id)
            if holder != member.member_id:
                raise FencedMemberEpochError(
                    f"this member's partitions were reassigned to another member of {group.name}"
                )
    about.joined_ms = member.about.joined_ms
    return _update_member(group, member, about)


def _update_member(group: Group, member: Member, about: ConsumerMemberRecord) -> list[Change]:
    if about == member.about:
        return []
    changes = [member_change(group.name, member.member_id, about)]
    if _affects_assignment(member.about, about):
        changes.append(raise_epoch(group))
    return changes


def _affects_assignment(old: ConsumerMemberRecord, new: ConsumerMemberRecord) -> bool:
    return (
        old.subscription != new.subscription
        or old.rack != new.rack
        or old.principal_groups != new.principal_groups
    )


def _replace(
    group: Group, member: Member, member_id: str, about: ConsumerMemberRecord, now_ms: int
) -> list[Change]:
    """Return the changes that replace a static member with its restarted process.

    The new process inherits the assignment. Other members are unaffected unless the subscription or rack has
    changed.
    """
    inherited = assignment_record(member.epoch, member.held, member.target)
    changes = [
        *_forget(group, member),
        member_change(group.name, member_id, about),
        assignment_change(group.name, member_id, inherited),
    ]
    if _affects_assignment(member.about, about):
        return [raise_epoch(group, departure=_departure(member, REPLACED, now_ms)), *changes]
    return changes


def _forget(group: Group, member: Member) -> list[Change]:
    """Return the tombstones that delete a member's records."""
    # The assignment goes first, so that a crash in between cannot leave an assignment without a member.
    return [
        assignment_change(group.name, member.member_id, None),
        member_change(group.name, member.member_id, None),
    ]


def _departure(member: Member, reason: LeaveReason.ValueType, now_ms: int) -> Departure:
    return Departure(
        member_id=member.member_id,
        client_id=member.about.client_id,
        instance_id=member.about.instance_id,
        reason=reason,
        time_ms=now_ms,
        partitions=len(member.held),
    )


def _departures(group: Group, newest: Departure | None) -> list[Departure]:
    known = list(group.record.departures)
    return known if newest is None else [newest, *known][:MAX_DEPARTURES]
