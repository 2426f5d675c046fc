"""Commits consumer groups' offsets in the destination cluster of a mirror link. The offsets come from restore
points, which are consistent snapshots of the source's end offsets and group offsets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import NamedTuple

from streamkeep._cluster.client import Client
from streamkeep._cluster.routing import ask_hosts
from streamkeep.groups.offsets import CommittedOffset, fetch_offsets
from streamkeep.mirror.catalog import admin_of
from streamkeep.mirror.copying.share_groups import ShareGroupCopier, share_groups_in
from streamkeep.mirror.progress.queue_states import jobs_at_risk
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import GroupNotEmptyError, StreamkeepError, UnknownGroupError, raise_if_error
from streamkeep_common.methods import ALTER_QUEUE, COMMIT_OFFSETS
from streamkeep_common.packed_queues import join
from streamkeep_common.share_groups import owning_group
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.groups_pb2 import CommitOffsetsRequest, CommitOffsetsResponse, TopicOffsets
from streamkeep_proto.v1.queues_pb2 import (
    AlterQueueRequest,
    AlterQueueResponse,
    CreateQueue,
    JoinQueue,
    RestoreQueue,
)
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, RestorePoint

GROUPS_AT_A_TIME = 64

Offsets = Mapping[TopicPartition, CommittedOffset]

_logger = get_logger(__name__)


class CopiedGroups(NamedTuple):
    """The result of copying group offsets, which lists only the groups that were not copied exactly."""

    active: list[str]
    """The groups whose offsets differ, and which have members in the destination cluster."""
    failed: dict[str, StreamkeepError]
    """A share group stands for its queues."""
    behind: list[str]
    """Those of the `active` groups that lack one of the offsets, or have a lower one."""
    kept_queues: list[str]
    """The work queues that keep their state, because their workers have finished jobs in the mirror."""
    partial_queues: dict[str, int]
    """The work queues of which only the lowest unfinished offsets were copied, with their jobs at risk."""
    kept_configs: list[str]
    """The share groups that keep other configs than the source's."""


async def commit_groups(
    client: Client,
    points: Sequence[RestorePoint],
    mirrors: Mapping[str, TopicInfo],
    *,
    timeout_s: float,
    validate_only: bool = False,
    restored: dict[str, bytes] | None = None,
    shares: ShareGroupCopier | None = None,
    unpacks: bool = True,
) -> CopiedGroups:
    """Copy the group offsets and queue states in `points` (snapshots of the source's offsets) to the
    destination, for the topics in `mirrors`. Offsets that are already committed are skipped.

    A commit fails if the topic's mirror state has changed since `mirrors` was read, as after a failover. The
    brokers do not move back a group that has committed in a mirror itself. `restored` lets a caller that
    repeats the call skip the queues that have not changed, and `shares` likewise the share groups. Both are
    updated. Without `unpacks`, a packed queue gets only its plain, partial state.
    """
    groups = _merged(points, mirrors)
    shares = shares or ShareGroupCopier(client, timeout_s=timeout_s)
    shared = await shares.copy(points, share_groups_in(groups.values()), validate_only=validate_only)
    current = await fetch_offsets(client, dict.fromkeys(groups, ()), timeout_s=timeout_s)
    copy = _Copy(client, mirrors, timeout_s, validate_only, {} if restored is None else restored)
    ordered = list(groups.values())
    if unpacks:
        await _unpack(client, ordered)
    for start in range(0, len(ordered), GROUPS_AT_A_TIME):
        await asyncio.gather(
            *(copy.group(each, current[each.group]) for each in ordered[start : start + GROUPS_AT_A_TIME])
        )
    for name in copy.restored.keys() - groups.keys():
        del copy.restored[name]
    copy.result.active.sort()
    return copy.result._replace(failed=shared.failed | copy.result.failed, kept_configs=shared.kept)


async def feature_level(client: Client) -> int:
    return (await admin_of(client).describe_cluster()).feature_level


async def _unpack(client: Client, groups: Sequence[GroupPoint]) -> None:
    """Give the packed queues their whole states, if the cluster can load those."""
    packed = [each for each in groups if each.HasField("packed_queue")]
    level = await feature_level(client) if packed else 0
    for group in (each for each in packed if each.packed_queue.feature_level <= level):
        try:
            group.queue_state.CopyFrom(join(group.packed_queue.pieces))
        except ValueError as error:
            _logger.warning("cannot unpack the state of queue %s: %s", group.group, error)
        else:
            group.is_queue_whole = True


def _merged(points: Iterable[RestorePoint], mirrors: Mapping[str, TopicInfo]) -> dict[str, GroupPoint]:
    """Combine the group offsets of all restore points into one message for each group, ready to be committed
    in the destination cluster.

    The offsets get the mirrors' topic ids and versions. The source's leader epochs are dropped, because they
    mean nothing in the destination.
    """
    groups: dict[str, GroupPoint] = {}
    for point, group in ((each, it) for each in points for it in each.groups):
        for offsets in (each for each in group.topics if each.topic in mirrors):
            merged = groups.setdefault(group.group, GroupPoint(group=group.group))
            if group.HasField("queue"):
                merged.queue.CopyFrom(group.queue)
                merged.finished_jobs = jobs_at_risk(group, point)
            if group.HasField("packed_queue"):
                merged.packed_queue.CopyFrom(group.packed_queue)
            if group.HasField("queue_state"):
                merged.queue_state.CopyFrom(group.queue_state)
                merged.is_queue_whole = group.is_queue_whole
            mirror = mirrors[offsets.topic]
            topic = merged.topics.add(
                topic=mirror.name, topic_id=mirror.topic_id, mirror_version=mirror.mirror.version
            )
            for each in offsets.partitions:
                topic.partitions.add(partition=each.partition, offset=each.offset, metadata=each.metadata)
    return groups


@dataclass(slots=True)
class _Copy:
    """One call of `commit_groups`."""

    client: Client
    mirrors: Mapping[str, TopicInfo]
    timeout_s: float
    validate_only: bool
    restored: dict[str, bytes]
    result: CopiedGroups = field(default_factory=lambda: CopiedGroups([], {}, [], [], {}, []))

    async def group(self, group: GroupPoint, current: Offsets | StreamkeepError) -> None:
        """Copy one group, which has the offsets `current` in the destination, and note the outcome."""
        if isinstance(current, UnknownGroupError):
            current = {}
        if isinstance(current, StreamkeepError):
            self.result.failed[owning_group(group.group, group.queue)] = current
            return
        if group.HasField("queue") and not (group.HasField("queue_state") and group.is_queue_whole):
            self.result.partial_queues[group.group] = group.finished_jobs
        try:
            await (self._restore if group.HasField("queue_state") else self._commit)(group, current)
        except GroupNotEmptyError:
            self.result.active.append(group.group)
            if group.HasField("packed_queue"):  # Its workers have the partial state that a link gives it.
                self.result.partial_queues[group.group] = group.finished_jobs
            if group.HasField("queue") or any(_is_behind(each, current) for each in group.topics):
                self.result.behind.append(group.group)
        except StreamkeepError as error:
            self.result.failed[owning_group(group.group, group.queue)] = error

    async def _restore(self, group: GroupPoint, current: Offsets) -> None:
        topic, letters = group.topics[0], self.mirrors.get(group.queue.dead_letters)
        is_copied = letters is not None and letters.mirror.peer_topic_id == group.queue_state.dead_letters_id
        restore = RestoreQueue(
            queue=JoinQueue(definition=group.queue, topic_id=topic.topic_id),
            state=group.queue_state,
            dead_letters_id=letters.topic_id if letters is not None and is_copied else b"",
            mirror_version=topic.mirror_version,
            validate_only=self.validate_only,
        )
        digest = blake2b(restore.SerializeToString(), digest_size=16).digest()
        # A truncation of the mirror moves the queue back, also after it was set.
        if current and self.restored.get(group.group) == digest and not _is_behind(topic, current):
            return
        if (await self._alter(AlterQueueRequest(queue=group.group, restore=restore))).is_kept:
            self.result.kept_queues.append(group.group)
        self.restored[group.group] = digest

    async def _commit(self, group: GroupPoint, current: Offsets) -> None:
        changed = [each for each in group.topics if _differs(each, current)]
        if not changed:
            return
        # A group that has offsets can no longer become a queue.
        if group.HasField("queue") and not current and not self.validate_only:
            create = CreateQueue(queue=JoinQueue(definition=group.queue, topic_id=changed[0].topic_id))
            await self._alter(AlterQueueRequest(queue=group.group, create=create))
        request = CommitOffsetsRequest(group=group.group, topics=changed, validate_only=self.validate_only)

        async def ask(address: str, _groups: Sequence[str], call_s: float) -> Sequence[CommitOffsetsResponse]:
            return [await self.client.call_broker(address, COMMIT_OFFSETS, request, timeout_s=call_s)]

        response = (await ask_hosts(self.client, [group.group], ask, timeout_s=self.timeout_s))[group.group]
        if isinstance(response, StreamkeepError):
            raise response
        for failure in response.failures:
            raise_if_error(failure.error)

    async def _alter(self, request: AlterQueueRequest) -> AlterQueueResponse:
        """One call may take the whole timeout, because a repeated one would load a large state afresh."""

        async def ask(address: str, _groups: Sequence[str], call_s: float) -> Sequence[AlterQueueResponse]:
            return [await self.client.call_broker(address, ALTER_QUEUE, request, timeout_s=call_s)]

        name = request.queue
        response = (await ask_hosts(self.client, [name], ask, timeout_s=self.timeout_s))[name]
        if isinstance(response, StreamkeepError):
            raise response
        return response


def _is_behind(wanted: TopicOffsets, current: Offsets) -> bool:
    found = (current.get(TopicPartition(wanted.topic, each.partition)) for each in wanted.partitions)
    return any(
        ours is None or ours.offset < each.offset for ours, each in zip(found, wanted.partitions, strict=True)
    )


def _differs(wanted: TopicOffsets, current: Offsets) -> bool:
    """Return whether a topic's committed offsets, or their metadata or epochs, are not the wanted ones."""
    for each in wanted.partitions:
        found = current.get(TopicPartition(wanted.topic, each.partition))
        if found is None or found._replace(commit_time_ms=0) != CommittedOffset(each.offset, each.metadata):
            return True
    return False
