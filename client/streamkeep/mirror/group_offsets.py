"""Commits consumer groups' offsets in the destination cluster of a mirror link. The offsets come from restore
points, which are consistent snapshots of the source's end offsets and group offsets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from streamkeep.client import Client
from streamkeep.groups.offsets import CommittedOffset, fetch_offsets
from streamkeep.routing import ask_hosts, group_host
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import GroupNotEmptyError, StreamkeepError, UnknownGroupError, raise_if_error
from streamkeep_common.methods import ALTER_QUEUE, COMMIT_OFFSETS
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.groups_pb2 import CommitOffsetsRequest, CommitOffsetsResponse, TopicOffsets
from streamkeep_proto.v1.queues_pb2 import AlterQueueRequest, CreateQueue, JoinQueue
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, RestorePoint

GROUPS_AT_A_TIME = 64


class CopiedGroups(NamedTuple):
    """The result of copying group offsets, which lists only the groups that were not copied. `active` has
    those with members in the destination cluster, and `failed` has the error of each of the others.
    """

    active: list[str]
    failed: dict[str, StreamkeepError]


async def commit_groups(
    client: Client, points: Iterable[RestorePoint], mirrors: Mapping[str, TopicInfo], *, timeout_s: float
) -> CopiedGroups:
    """Commit the group offsets in `points` (snapshots of the source's offsets) to the destination, for the
    topics in `mirrors`. Offsets that are already committed are skipped.

    A group that is a work queue in the source is created as one before its first commit. A commit fails if
    the topic's mirror state has changed since `mirrors` was read, as after a failover.
    """
    groups = _merged(points, mirrors)
    current = await fetch_offsets(client, dict.fromkeys(groups, ()), timeout_s=timeout_s)
    result = CopiedGroups([], {})

    async def copy(group: GroupPoint) -> None:
        try:
            await _copy_group(client, group, current[group.group], timeout_s)
        except GroupNotEmptyError:
            result.active.append(group.group)
        except StreamkeepError as error:
            result.failed[group.group] = error

    ordered = list(groups.values())
    for start in range(0, len(ordered), GROUPS_AT_A_TIME):
        await asyncio.gather(*map(copy, ordered[start : start + GROUPS_AT_A_TIME]))
    result.active.sort()
    return result


def _merged(points: Iterable[RestorePoint], mirrors: Mapping[str, TopicInfo]) -> dict[str, GroupPoint]:
    """Combine the group offsets of all restore points into one message for each group, ready to be committed
    in the destination cluster.

    The offsets get the mirrors' topic ids and versions. The source's leader epochs are dropped, because they
    mean nothing in the destination.
    """
    groups: dict[str, GroupPoint] = {}
    for group in (each for point in points for each in point.groups):
        for offsets in (each for each in group.topics if each.topic in mirrors):
            merged = groups.setdefault(group.group, GroupPoint(group=group.group))
            if group.HasField("queue"):
                merged.queue.CopyFrom(group.queue)
            mirror = mirrors[offsets.topic]
            topic = merged.topics.add(
                topic=mirror.name, topic_id=mirror.topic_id, mirror_version=mirror.mirror.version
            )
            for each in offsets.partitions:
                topic.partitions.add(partition=each.partition, offset=each.offset, metadata=each.metadata)
    return groups


async def _copy_group(
    client: Client,
    group: GroupPoint,
    current: Mapping[TopicPartition, CommittedOffset] | StreamkeepError,
    timeout_s: float,
) -> None:
    if isinstance(current, UnknownGroupError):
        current = {}
    if isinstance(current, StreamkeepError):
        raise current
    changed = [each for each in group.topics if _differs(each, current)]
    if not changed:
        return
    if group.HasField("queue") and not current:  # A group that has offsets can no longer become a queue.
        create = CreateQueue(queue=JoinQueue(definition=group.queue, topic_id=changed[0].topic_id))
        creation = AlterQueueRequest(queue=group.group, create=create)
        await group_host(client, group.group).call(ALTER_QUEUE, creation, timeout_s=timeout_s)
    request = CommitOffsetsRequest(group=group.group, topics=changed)

    async def ask(address: str, _groups: Sequence[str], call_s: float) -> Sequence[CommitOffsetsResponse]:
        return [await client.call_broker(address, COMMIT_OFFSETS, request, timeout_s=call_s)]

    response = (await ask_hosts(client, [group.group], ask, timeout_s=timeout_s))[group.group]
    if isinstance(response, StreamkeepError):
        raise response
    for failure in response.failures:
        raise_if_error(failure.error)


def _differs(wanted: TopicOffsets, current: Mapping[TopicPartition, CommittedOffset]) -> bool:
    """Return whether a topic's committed offsets, or their metadata or epochs, are not the wanted ones."""
    for each in wanted.partitions:
        found = current.get(TopicPartition(wanted.topic, each.partition))
        if found is None or found._replace(commit_time_ms=0) != CommittedOffset(each.offset, each.metadata):
            return True
    return False
