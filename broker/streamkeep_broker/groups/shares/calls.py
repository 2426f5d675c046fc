"""Calls the host of a share group, or of one of its queues, from any broker.

Each function makes one attempt, and raises StreamkeepError rather than return a partial answer.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextlib import suppress

from streamkeep_broker.groups.shares.configs import reset_duration_ms
from streamkeep_broker.hosting.peers import Peers
from streamkeep_common import methods
from streamkeep_common.errors import (
    AuthorizationFailedError,
    GroupLoadingError,
    InconsistentGroupProtocolError,
    LeaderNotAvailableError,
    UnknownGroupError,
    raise_if_error,
)
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.share_groups import SHARE_PROTOCOL_TYPE, share_queue_definition, share_queue_name
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from streamkeep_proto.v1.broker_pb2 import (
    BY_TIMESTAMP,
    EARLIEST,
    LATEST,
    READ_COMMITTED,
    ListOffsetsRequest,
    OffsetPosition,
    PartitionBatch,
)
from streamkeep_proto.v1.groups_pb2 import (
    CommitOffsetsRequest,
    DeleteGroupsRequest,
    DescribeGroupConfigsRequest,
    DescribeGroupConfigsResponse,
    DescribeGroupsRequest,
    ListGroupsRequest,
    TopicOffsets,
)
from streamkeep_proto.v1.queues_pb2 import (
    AlterQueueRequest,
    CreateQueue,
    DescribeQueueRequest,
    JoinQueue,
    QueueInfo,
)
from streamkeep_proto.v1.records_pb2 import RecordBatch

_NOT_SHARED = (UnknownGroupError, AuthorizationFailedError)
"""The errors for a name that is neither a share group nor its queue. Brokers may describe nothing else."""

_logger = logging.getLogger(__name__)


def host_of(image: ClusterImage, name: str) -> int:
    """Return the id of the broker that hosts a group or queue, or raise LeaderNotAvailableError."""
    topic = image.topic(OFFSETS_TOPIC)
    partition = None if topic is None else image.partition(topic.topic_id, partition_of_group(name))
    if partition is None or not partition.leader:
        raise LeaderNotAvailableError(f"group {name} has no host")
    return partition.leader


async def read_configs(peers: Peers, group: str) -> Mapping[str, str]:
    """Ask a group's host for the configs that are set."""
    return (await describe_configs(peers, group)).configs


async def describe_configs(peers: Peers, group: str) -> DescribeGroupConfigsResponse:
    request = DescribeGroupConfigsRequest(group=group)
    response = await peers.call(host_of(peers.image, group), methods.DESCRIBE_GROUP_CONFIGS, request)
    raise_if_error(response.error)
    return response


async def write_letters(peers: Peers, topic: TopicImage, source_partition: int, batch: RecordBatch) -> None:
    """Store dead letters in the partition that Kafka would choose."""
    partition = topic.partitions[source_partition % len(topic.partitions)]
    request = PartitionBatch(
        topic_id=topic.topic_id,
        partition=partition.partition,
        leader_epoch=partition.leader_epoch,
        batch=batch,
    )
    raise_if_error((await peers.call(partition.leader, methods.WRITE_DEAD_LETTERS, request)).error)


async def count_members(peers: Peers, group: str) -> int:
    """Return the number of a share group's members, which is 0 if there is no such share group."""
    request = DescribeGroupsRequest(groups=[group])
    (info,) = (await peers.call(host_of(peers.image, group), methods.DESCRIBE_GROUPS, request)).groups
    with suppress(*_NOT_SHARED):
        raise_if_error(info.error)
    return (
        len(info.members) if info.protocol_type == SHARE_PROTOCOL_TYPE and not info.HasField("classic") else 0
    )


# --- listing ---


async def list_queues(peers: Peers, group: str) -> list[str]:
    return await _list(peers, ListGroupsRequest(share_group=group))


async def list_configured(peers: Peers) -> list[str]:
    """Return the group names that have configs."""
    return await _list(peers, ListGroupsRequest(lists_configured=True))


async def _list(peers: Peers, request: ListGroupsRequest) -> list[str]:
    topic, names = peers.image.topic(OFFSETS_TOPIC), set[str]()
    for leader, numbers in ({} if topic is None else _by_leader(topic)).items():
        request.after = ""
        while True:
            page = await peers.call(leader, methods.LIST_GROUPS, request)
            raise_if_error(page.error)
            if not set(numbers) <= set(page.partitions):
                raise GroupLoadingError(f"groups are moving to or from broker {leader}")
            names.update(each.group for each in page.groups)
            if not page.more:
                break
            request.after = page.groups[-1].group
    return sorted(names)


def _by_leader(topic: TopicImage) -> dict[int, list[int]]:
    numbers: dict[int, list[int]] = {}
    for each in topic.partitions:
        numbers.setdefault(each.leader, []).append(each.partition)
    return numbers


# --- queues ---


async def describe_queue(peers: Peers, group: str, name: str) -> QueueInfo | None:
    """Describe the queue `name`, or return None unless it exists and belongs to the share group."""
    try:
        response = await peers.call(
            host_of(peers.image, name), methods.DESCRIBE_QUEUE, DescribeQueueRequest(queue=name)
        )
        raise_if_error(response.error)
    except _NOT_SHARED:
        return None
    return response.queue if response.queue.definition.share_group == group else None


async def find_queue(peers: Peers, group: str, topic: str) -> QueueInfo | None:
    return await describe_queue(peers, group, share_queue_name(group, topic))


async def ensure_queue(
    peers: Peers,
    group: str,
    topic: TopicImage,
    strategy: str,
    *,
    now_ms: int,
    starts: Mapping[int, int] | None = None,
) -> None:
    """Create the group's queue of a topic unless it exists. `starts` overrides where partitions start."""
    if await find_queue(peers, group, topic.name) is not None:
        return
    name = share_queue_name(group, topic.name)
    offsets = {**await _start_offsets(peers, topic, strategy, now_ms), **(starts or {})}
    create = CreateQueue(
        queue=JoinQueue(definition=share_queue_definition(group, topic.name), topic_id=topic.topic_id),
        start_offsets=[offsets[number] for number in range(len(topic.partitions))],
    )
    response = await peers.call(
        host_of(peers.image, name), methods.ALTER_QUEUE, AlterQueueRequest(queue=name, create=create)
    )
    try:
        raise_if_error(response.error)
    except InconsistentGroupProtocolError:
        raise InconsistentGroupProtocolError(
            f"share group {group} cannot read topic {topic.name}, "
            f"because another group or queue is named {name}"
        ) from None
    _logger.info("share group %s starts topic %s at the offsets %s", group, topic.name, create.start_offsets)


async def reset_queue(peers: Peers, name: str, offsets: TopicOffsets) -> None:
    request = CommitOffsetsRequest(group=name, topics=[offsets])
    response = await peers.call(host_of(peers.image, name), methods.COMMIT_OFFSETS, request)
    for error in (response.error, *(each.error for each in response.failures)):
        raise_if_error(error)


async def delete_queue(peers: Peers, name: str) -> None:
    response = await peers.call(
        host_of(peers.image, name), methods.DELETE_GROUPS, DeleteGroupsRequest(groups=[name])
    )
    with suppress(UnknownGroupError):  # Another request has deleted it.
        raise_if_error(response.outcomes[0].error)


async def _start_offsets(peers: Peers, topic: TopicImage, strategy: str, now_ms: int) -> dict[int, int]:
    # The ends come first, so that a record which arrives during the search by time is not skipped.
    offsets = await _look_up(peers, topic, EARLIEST if strategy == "earliest" else LATEST)
    if (duration_ms := reset_duration_ms(strategy)) is not None:
        offsets |= await _look_up(peers, topic, BY_TIMESTAMP, max(0, now_ms - duration_ms))
    return offsets


async def _look_up(
    peers: Peers, topic: TopicImage, position: OffsetPosition.ValueType, time_ms: int = 0
) -> dict[int, int]:
    """Return the offset at a position in each partition that has one."""
    found = {}
    for leader, numbers in _by_leader(topic).items():
        request = ListOffsetsRequest(isolation=READ_COMMITTED)
        for number in numbers:
            request.partitions.add(
                topic_id=topic.topic_id, partition=number, position=position, timestamp_ms=time_ms
            )
        for listed in (await peers.call(leader, methods.LIST_OFFSETS, request)).offsets:
            raise_if_error(listed.error)
            if listed.offset >= 0:
                found[listed.partition] = listed.offset
    return found
