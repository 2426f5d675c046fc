"""Computes a consumer group's target assignment, and moves partitions to their new owners (KIP-848).

A partition is owned by at most one member. The member to which the target assignment gives a partition
receives it only after the previous owner has released it or left the group.

The functions return `__consumer_offsets` records (changes) for the caller to write and apply.
This module performs no I/O.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping

from streamkeep_broker.groups.assignors import ASSIGNORS, STICKY, Unit, UnitKind, Work
from streamkeep_broker.groups.group import Group, Member, Partition, assignment_record
from streamkeep_broker.groups.records import Change, assignment_change, group_change
from streamkeep_broker.groups.topics import Topics, tied_topics
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_proto.v1.group_records_pb2 import GroupRecord


def rebalance(group: Group, topics: Topics) -> list[Change]:
    """Compute a new target assignment for the group, and return the changes that store it.

    Partitions that no member owns go to their new owners immediately.
    """
    assignor = choose_assignor(group)
    targets: dict[str, frozenset[Partition]] = {}
    if group.members:
        shares = ASSIGNORS[assignor](make_work(group, topics))
        for member_id, units in shares.items():
            targets[member_id] = frozenset(partition for unit in units for partition in unit)
    record = GroupRecord()
    record.CopyFrom(group.record)
    record.assignment_epoch = record.group_epoch
    record.assignor = assignor
    return [group_change(group.name, record), *hand_over(group, targets=targets, epoch=record.group_epoch)]


def release(group: Group, member: Member, partitions: Collection[Partition]) -> list[Change]:
    """Return the changes that take the partitions from the member and give them to their target owners."""
    return list(
        hand_over(group, released={member.member_id: partitions}, epoch=group.record.assignment_epoch)
    )


def hand_over(
    group: Group,
    *,
    epoch: int,
    targets: Mapping[str, frozenset[Partition]] | None = None,
    released: Mapping[str, Collection[Partition]] | None = None,
) -> Iterator[Change]:
    """Yield a new assignment record for each member whose current or target assignment changes.

    A member gives up its partitions in `released`, and receives those of its target partitions that no member
    owns. `targets` has the new target assignments by member id, if there are any. `epoch` is the group's
    assignment epoch.
    """
    targets, released = targets or {}, released or {}
    free = {partition for partitions in released.values() for partition in partitions}
    has_ties = any(each.about.subscription.tied for each in group.members.values())
    for member in group.members.values():
        target = targets.get(member.member_id, member.target)
        given_up = released.get(member.member_id, ())
        held = {each: since for each, since in member.held.items() if each not in given_up}
        new = [each for each in sorted(target) if each in free or each not in group.holders]
        if has_ties:  # Equally numbered partitions of co-partitioned topics must move together.
            awaited = {number for _, number in target.difference(held, new)}
            new = [each for each in new if each[1] not in awaited]
        if new or target != member.target or len(held) < len(member.held) or not member.epoch:
            held.update(dict.fromkeys(new, epoch))
            record = assignment_record(max(epoch, member.epoch), held, target)
            yield assignment_change(group.name, member.member_id, record)


def choose_assignor(group: Group) -> str:
    """Return the assignor that most members requested, breaking ties by name."""
    asked = Counter(member.about.subscription.assignor or STICKY for member in group.members.values())
    return min(asked, key=lambda name: (-asked[name], name)) if asked else group.record.assignor or STICKY


def is_outdated(group: Group, topics: Topics) -> bool:
    """Return whether the group needs a new assignment.

    It does if topics or partitions have changed, or if a member has lost access to a topic.
    """
    shared = {partition for member in group.members.values() for partition in member.target}
    wanted = {
        (topic.topic_id, number)
        for topic in subscribed_topics(group, topics).values()
        for number in range(len(topic.partitions))
    }
    return shared != wanted or any(_has_lost_access(each, topics) for each in group.members.values())


def _has_lost_access(member: Member, topics: Topics) -> bool:
    if not (member.about.principal and member.about.subscription.pattern):
        return False
    readable = {topic.topic_id for topic in topics.subscribed(member.about).values()}
    return any(topic_id not in readable for topic_id, _ in member.target)


def subscribed_topics(group: Group, topics: Topics) -> dict[str, TopicImage]:
    """Return the topics that any member subscribes to, sorted by name."""
    found: dict[str, TopicImage] = {}
    for member in group.members.values():
        found.update(topics.subscribed(member.about))
    return dict(sorted(found.items()))


def make_work(group: Group, topics: Topics) -> Work:
    """Build the assignor's input: the group's members, partitions, previous owners and racks.

    Static members are sorted by instance id, so that restarting one does not change the assignment.
    """
    members = sorted(
        group.members.values(), key=lambda each: (each.about.instance_id or each.member_id, each.member_id)
    )
    reads = {each.member_id: topics.subscribed(each.about) for each in members}
    kinds = tuple(_kinds(group, topics, reads))
    racks = {each.member_id: each.about.rack for each in members if each.about.rack}
    return Work(
        members=tuple(reads),
        kinds=kinds,
        owners={partition: each.member_id for each in members for partition in each.target},
        racks=racks,
        replica_racks=_replica_racks(topics.image, kinds) if racks else {},
    )


def _kinds(group: Group, topics: Topics, reads: Mapping[str, Mapping[str, TopicImage]]) -> Iterator[UnitKind]:
    """Yield the partitions to assign, grouped by topic or by set of co-partitioned topics.

    Co-partitioned topics are assigned separately if no member subscribes to all of them.
    """
    found = subscribed_topics(group, topics)
    subscriptions = (member.about.subscription for member in group.members.values())
    all_members = tuple(reads)
    for names in tied_topics(subscriptions, found):
        readers = tuple(each for each in all_members if all(name in reads[each] for name in names))
        if readers:
            yield UnitKind(_units([found[name] for name in names]), readers)
            continue
        for name in names:
            yield UnitKind(_units([found[name]]), tuple(each for each in all_members if name in reads[each]))


def _units(tied: list[TopicImage]) -> tuple[Unit, ...]:
    size = max(len(topic.partitions) for topic in tied)
    return tuple(
        tuple((topic.topic_id, number) for topic in tied if number < len(topic.partitions))
        for number in range(size)
    )


def _replica_racks(image: ClusterImage, kinds: tuple[UnitKind, ...]) -> dict[Unit, frozenset[str]]:
    """Return the racks that have a replica of each partition.

    Co-partitioned partitions are assigned as one unit, so a rack counts only if it has all of them.
    """
    return {
        unit: frozenset.intersection(*(_racks(image, each) for each in unit))
        for kind in kinds
        for unit in kind.units
    }


def _racks(image: ClusterImage, partition: Partition) -> frozenset[str]:
    known = image.partition(*partition)
    brokers = [] if known is None else [image.brokers.get(each) for each in known.replicas]
    return frozenset(broker.rack for broker in brokers if broker is not None and broker.rack)
