"""Builds the assignments and group descriptions that are sent to members and operators.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from streamkeep_broker.groups.assignment import choose_assignor, subscribed_topics
from streamkeep_broker.groups.group import (
    CONSUMER,
    ClassicMember,
    Group,
    GroupKind,
    Member,
    Offset,
    Partition,
)
from streamkeep_broker.groups.pending_offsets import blocking_transactions
from streamkeep_broker.groups.presence import Presence
from streamkeep_broker.groups.records import as_columns
from streamkeep_broker.groups.topics import Topics
from streamkeep_common.holds import settings_in_force
from streamkeep_common.image import TopicImage
from streamkeep_common.settings.topic import COMPACT
from streamkeep_proto.v1.group_records_pb2 import CLASSIC_COMPLETING_REBALANCE, CLASSIC_STABLE
from streamkeep_proto.v1.groups_pb2 import (
    GROUP_ASSIGNING,
    GROUP_EMPTY,
    GROUP_RECONCILING,
    GROUP_STABLE,
    Assignment,
    GroupInfo,
    GroupListing,
    GroupState,
    MemberInfo,
    TopicOffsets,
    TopicPartitions,
)

NO_OFFSET = Offset(-1, 0, "", 0)

_CLASSIC_STATES = {CLASSIC_STABLE: GROUP_STABLE, CLASSIC_COMPLETING_REBALANCE: GROUP_ASSIGNING}


def make_assignment(group: Group, member: Member, topics: Topics, number: int) -> Assignment:
    """Build the message that tells a member which partitions it may read, with their committed offsets.

    `number` is the message's sequence number on the member's stream.
    """
    assignment = Assignment(number=number, member_epoch=member.epoch)
    for topic_id, numbers in as_columns(member.readable):
        places = [group.offsets.get((topic_id, each), NO_OFFSET) for each in numbers]
        assignment.topics.add(
            topic_id=topic_id,
            topic=topics.name_of(topic_id),
            partitions=numbers,
            committed_offsets=[place.offset for place in places],
            committed_leader_epochs=[place.leader_epoch for place in places],
            tombstones_kept_until_ms=_tombstones_kept_until_ms(topics.image.topics.get(topic_id), places),
        )
    return assignment


def _tombstones_kept_until_ms(topic: TopicImage | None, commits: Iterable[Offset]) -> list[int]:
    if topic is None or COMPACT not in topic.settings.get("cleanup_policy", ""):
        return []
    kept_ms = settings_in_force(topic).delete_retention_ms
    return [each.commit_time_ms + kept_ms for each in commits]


def state_of(group: Group) -> GroupState.ValueType:
    if not group.member_count:
        return GROUP_EMPTY
    if group.kind is GroupKind.CLASSIC:
        return _CLASSIC_STATES.get(group.record.classic.state, GROUP_RECONCILING)
    if group.kind is GroupKind.SHARE:
        return GROUP_STABLE
    if not group.is_settled:
        return GROUP_ASSIGNING
    return GROUP_STABLE if group.is_stable else GROUP_RECONCILING


def list_group(group: Group, topics: Topics) -> GroupListing:
    """Return the group's entry for ListGroups."""
    uncommitted = map(topics.image.topics.get, group.record.uncommitted_topic_ids)
    return GroupListing(
        group=group.name,
        empty_since_ms=group.record.empty_since_ms,
        state=state_of(group),
        protocol_type=group.record.protocol_type,
        members=group.member_count,
        is_classic=group.kind is GroupKind.CLASSIC,
        share_group=group.share_group,
        uncommitted_topics=[each.name for each in uncommitted if each is not None],
    )


def describe_group(
    group: Group, presences: Mapping[tuple[str, str], Presence], topics: Topics, *, now_s: float
) -> GroupInfo:
    """Return the group's entry for DescribeGroups."""
    members = sorted(group.members.values(), key=lambda member: member.member_id)
    subscriptions = [member.about.subscription for member in members]
    found = subscribed_topics(group, topics)
    named = {name for each in subscriptions for name in each.topics}
    with_pattern = [member.about for member in members if member.about.subscription.pattern]
    is_shared = group.kind is GroupKind.SHARE
    return GroupInfo(
        group=group.name,
        state=state_of(group),
        protocol_type=group.record.protocol_type,
        assignor=choose_assignor(group) if members and not is_shared else group.record.assignor,
        group_epoch=group.record.group_epoch,
        assignment_epoch=group.record.assignment_epoch,
        members=[
            _describe_member(
                member, presences.get((group.name, member.member_id)), topics, now_s, is_shared=is_shared
            )
            for member in members
        ],
        share_group=group.share_group,
        departures=group.record.departures,
        missing_topics=sorted(named - found.keys()),
        pending_transactions=sorted(
            {each for member in members for each in blocking_transactions(group, member)}
        ),
        idle_patterns=sorted(
            {each.subscription.pattern for each in with_pattern if not topics.matched(each)}
        ),
    )


def list_partitions(partitions: Iterable[Partition], topics: Topics) -> list[TopicPartitions]:
    """Group the partitions by topic."""
    return [
        TopicPartitions(topic_id=topic_id, topic=topics.name_of(topic_id), partitions=numbers)
        for topic_id, numbers in as_columns(partitions)
    ]


def classic_partitions(group: Group, member: ClassicMember, topics: Topics) -> list[Partition]:
    """Return the partitions assigned to a consumer in a classic group, omitting any that do not exist."""
    if group.record.protocol_type != CONSUMER:
        return []
    return [
        (topic.topic_id, number)
        for name, numbers in member.assigned.items()
        if (topic := topics.image.topic(name)) is not None
        for number in set(numbers)
        if 0 <= number < len(topic.partitions)
    ]


def list_offsets(
    committed: Mapping[Partition, Offset], partitions: Iterable[Partition], topics: Topics
) -> list[TopicOffsets]:
    """Return the committed offsets of these partitions, grouped by topic."""
    listed = []
    for topic_id, numbers in as_columns(each for each in partitions if each in committed):
        offsets = TopicOffsets(topic_id=topic_id, topic=topics.name_of(topic_id))
        for number in numbers:
            fields = committed[topic_id, number]._asdict()
            del fields["mirror_period"]
            offsets.partitions.add(partition=number, **fields)
        listed.append(offsets)
    return listed


def _describe_member(
    member: Member, presence: Presence | None, topics: Topics, now_s: float, *, is_shared: bool
) -> MemberInfo:
    about = member.about
    info = MemberInfo(
        member_id=member.member_id,
        instance_id=about.instance_id,
        client_id=about.client_id,
        rack=about.rack,
        member_epoch=member.epoch,
        subscription=about.subscription,
        assigned=list_partitions(member.target if is_shared else member.held, topics),
        target=list_partitions(member.target, topics),
        releasing=list_partitions(member.releasing, topics),
        max_processing_ms=about.max_processing_ms,
        session_timeout_ms=about.session_timeout_ms,
        joined_ms=about.joined_ms,
    )
    if presence is not None:
        info.client_address = "" if presence.stream is None else presence.stream.peer
        info.silent_ms = ms_since(presence.last_seen_s, now_s)
        info.processing_ms = ms_since(presence.processing_since_s, now_s)
        info.releasing_ms = ms_since(presence.releasing_since_s, now_s)
    return info


def ms_since(moment_s: float | None, now_s: float) -> int:
    """Return the milliseconds since `moment_s`, or 0 if that is None."""
    return 0 if moment_s is None else max(0, round((now_s - moment_s) * 1000))
