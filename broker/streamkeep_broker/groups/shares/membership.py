"""Decides who is in a share group, and what each member is assigned. This module performs no I/O.

A member gets all partitions of its topics, so there is no assignor, and nothing is revoked. The partitions
are stored as its target assignment, and it owns none.
"""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep_broker.groups.group import Group, GroupKind, Member, assignment_record
from streamkeep_broker.groups.membership import raise_epoch
from streamkeep_broker.groups.records import Change, assignment_change, group_change, member_change
from streamkeep_common.errors import (
    GroupFullError,
    InconsistentGroupProtocolError,
)
from streamkeep_common.image import TopicImage
from streamkeep_common.share_groups import SHARE_PROTOCOL_TYPE
from streamkeep_proto.v1.group_records_pb2 import ConsumerMemberRecord, GroupRecord

MAX_SHARE_MEMBERS = 1_000
"""The most that Kafka can be configured to allow."""


def check_shared(group: Group) -> None:
    """Raise InconsistentGroupProtocolError if another kind of group has the name, even an empty one."""
    if group.kind is not GroupKind.SHARE and not group.is_forgotten:
        kind = "consumer group" if group.queue is None else "queue"
        raise InconsistentGroupProtocolError(f"group {group.name} is not a share group, but a {kind}")


def refuse_offsets(group: Group) -> None:
    """Raise InconsistentGroupProtocolError if this is a share group, whose progress is in its queues."""
    if group.kind is GroupKind.SHARE:
        raise InconsistentGroupProtocolError(
            f"{group.name} is a share group, which has no offsets to commit",
            advice="Give a consumer another group. To move the share group, reset its queues.",
        )


def create(group: Group, now_ms: int) -> list[Change]:
    """Return the changes that create an empty share group, or none if it exists."""
    check_shared(group)
    record = GroupRecord(protocol_type=SHARE_PROTOCOL_TYPE, empty_since_ms=now_ms)
    return [group_change(group.name, record)] if group.is_forgotten else []


def put_member(group: Group, member_id: str, about: ConsumerMemberRecord) -> list[Change]:
    """Return the changes that add a member to an existing share group, or update it."""
    change, member = member_change(group.name, member_id, about), group.members.get(member_id)
    if member is not None:
        return [] if member.about == about else [change]
    if len(group.members) >= MAX_SHARE_MEMBERS:
        raise GroupFullError(
            f"share group {group.name} already has the maximum of {MAX_SHARE_MEMBERS} members"
        )
    return [raise_epoch(group), change]


def assign(group: Group, member: Member, topics: Iterable[TopicImage]) -> list[Change]:
    """Return the changes that give the member these topics in a new epoch, or none if it has them."""
    target = frozenset(
        (topic.topic_id, number) for topic in topics for number in range(len(topic.partitions))
    )
    if member.epoch and target == member.target:
        return []
    raised = [raise_epoch(group)] if member.epoch >= group.epoch else []
    record = assignment_record(group.epoch + len(raised), {}, target)
    return [*raised, assignment_change(group.name, member.member_id, record)]
