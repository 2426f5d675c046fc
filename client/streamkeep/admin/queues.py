"""The calls behind the work queue methods of `Admin`."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from streamkeep._cluster.client import Client
from streamkeep._cluster.routing import Host, find_hosts, group_host
from streamkeep.groups.offsets import fetch_offsets
from streamkeep.offsets import Isolation, OffsetQuestion, list_offsets
from streamkeep.topic_partition import TopicPartition
from streamkeep_common import methods
from streamkeep_common.errors import (
    AuthorizationFailedError,
    InvalidRequestError,
    OffsetOutOfRangeError,
    StreamkeepError,
    UnknownGroupError,
    UnknownTopicError,
)
from streamkeep_proto.v1.broker_pb2 import ListedOffset
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.queues_pb2 import (
    AlterQueueRequest,
    CreateQueue,
    DeadLetterEnd,
    DescribeQueueRequest,
    JobCount,
    JoinQueue,
    QueueDefinition,
    QueueInfo,
    QueueOffsets,
    QueueRate,
)


async def create_queue(
    client: Client,
    queue: str,
    definition: QueueDefinition,
    topic: TopicInfo,
    start: OffsetQuestion,
    *,
    rate: QueueRate | None = None,
) -> None:
    create = CreateQueue(queue=JoinQueue(definition=definition, topic_id=topic.topic_id), rate=rate)
    if start != "earliest":
        partitions = [TopicPartition(topic.name, number) for number in range(len(topic.partitions))]
        ends = await offsets_of(client, partitions, "latest")
        found = ends if start == "latest" else await offsets_of(client, partitions, start)
        create.start_offsets.extend(
            end.offset if each.offset < 0 else each.offset for each, end in zip(found, ends, strict=True)
        )
    is_new = await existing_queue(client, queue) is None
    if is_new and (letters := await earlier_letters(client, definition.dead_letters)):
        create.queue.earlier_letters.CopyFrom(letters)
    request = AlterQueueRequest(queue=queue, create=create)
    await group_host(client, queue).call(methods.ALTER_QUEUE, request, timeout_s=client.request_timeout_s)


async def redefine_queue(client: Client, queue: str, definition: QueueDefinition, topic: TopicInfo) -> None:
    letters = await earlier_letters(client, definition.dead_letters)
    wanted = JoinQueue(definition=definition, topic_id=topic.topic_id, earlier_letters=letters)
    await alter_queue(client, AlterQueueRequest(queue=queue, redefine=wanted))


async def existing_queue(client: Client, queue: str) -> QueueInfo | None:
    """Describe a queue that is about to be created or joined, or return None if it does not exist."""
    try:
        return await describe_queue(client, queue)
    except UnknownGroupError:
        return None
    except AuthorizationFailedError:  # Creating the queue reports this better.
        return QueueInfo()


async def earlier_letters(client: Client, topic: str) -> DeadLetterEnd | None:
    """Return the end of a dead-letter topic that a queue is about to use, if the topic exists."""
    with suppress(UnknownTopicError, AuthorizationFailedError):
        (end,) = await offsets_of(client, [TopicPartition(topic, 0)], "latest")
        return DeadLetterEnd(topic_id=end.topic_id, offset=end.offset)
    return None


async def is_empty(client: Client, queue: str, partitions: list[TopicPartition]) -> bool:
    """Return whether every job that was stored before this call returned is finished or dead."""
    # The host learns of new records with a delay, so its progress is compared with the leaders' own ends.
    if unfinished_jobs(await describe_queue(client, queue)):
        return False
    committed = (await fetch_offsets(client, {queue: ()}, timeout_s=client.request_timeout_s))[queue]
    if isinstance(committed, StreamkeepError):
        raise committed
    ends = await offsets_of(client, partitions, "latest", "read_uncommitted")  # also behind open transactions
    return all(
        each in committed and committed[each].offset >= end.offset
        for each, end in zip(partitions, ends, strict=True)
    )


def unfinished_jobs(info: QueueInfo) -> int:
    return info.backlog + info.leased + info.waiting + info.blocked


async def describe_queue(client: Client, queue: str) -> QueueInfo:
    host, request = _existing_host(client, queue), DescribeQueueRequest(queue=queue)
    return (await host.call(methods.DESCRIBE_QUEUE, request, timeout_s=client.request_timeout_s)).queue


async def count_jobs(client: Client, queue: str, offsets: Mapping[int, int]) -> list[JobCount]:
    """Count the jobs on both sides of an offset in each partition."""
    host, request = _existing_host(client, queue), DescribeQueueRequest(queue=queue, count_at=offsets)
    return list((await host.call(methods.DESCRIBE_QUEUE, request, timeout_s=client.request_timeout_s)).counts)


async def rewind_queue(client: Client, queue: str, topic: TopicInfo, offsets: Mapping[int, int]) -> None:
    """Deliver each partition's jobs from an offset on again, and keep the unfinished ones before it."""
    rewind = QueueOffsets(topic_id=topic.topic_id, offsets=offsets)
    await alter_queue(client, AlterQueueRequest(queue=queue, rewind=rewind))


async def alter_queue(client: Client, request: AlterQueueRequest) -> int:
    """Change an existing queue. Returns how many dead letters the request redelivers or discards."""
    host = _existing_host(client, request.queue)
    return (await host.call(methods.ALTER_QUEUE, request, timeout_s=client.request_timeout_s)).dead_letters


def dead_letter_topic(info: QueueInfo) -> str:
    """Return a queue's dead-letter topic. Raises InvalidRequestError if it is a share group's queue."""
    if group := info.definition.share_group:
        raise InvalidRequestError(
            f"queue {info.queue} belongs to share group {group}, and so has no list of dead letters",
            advice="The brokers' logs have the offsets of the records that the group has given up.",
        )
    return info.definition.dead_letters


def check_no_letters_hidden(info: QueueInfo) -> None:
    """Call this if a queue's dead-letter topic seems not to exist. Raises UnknownTopicError if the queue
    counts letters in it, because ACLs then hide it from the caller, unless it has just been deleted.
    """
    if info.dead:
        raise UnknownTopicError(
            f"queue {info.queue} has dead letters ({info.dead}), but their topic "
            f"{info.definition.dead_letters} is hidden by ACLs, or has just been deleted",
            advice="Listing them needs `read` on that topic, and redriving or discarding them `describe`.",
        )


async def dead_letter_end(client: Client, queue: str, until: int | None) -> DeadLetterEnd | None:
    """Return the offset in the dead-letter topic before which dead letters are to be redelivered or
    discarded: `until` if it is given, or else the end of the queue's dead letters. Returns None if the queue
    has never had a dead letter. Those of a share group have no offsets, and are taken all together.
    """
    info = await describe_queue(client, queue)
    if info.definition.share_group and not until:
        return DeadLetterEnd()
    try:
        (end,) = await offsets_of(client, [TopicPartition(dead_letter_topic(info), 0)], "latest")
    except UnknownTopicError:
        check_no_letters_hidden(info)
        return None
    if until is not None and until > end.offset:
        raise OffsetOutOfRangeError(
            f"the dead letters of queue {queue} end at offset {end.offset}, before {until}",
            advice="`streamctl queue dead` shows their offsets.",
        )
    return DeadLetterEnd(topic_id=end.topic_id, offset=end.offset if until is None else until)


async def offsets_of(
    client: Client,
    partitions: list[TopicPartition],
    question: OffsetQuestion,
    isolation: Isolation = "read_committed",
) -> list[ListedOffset]:
    questions = dict.fromkeys(partitions, question)
    found = await list_offsets(client, questions, timeout_s=client.request_timeout_s, isolation=isolation)
    offsets = []
    for each in partitions:
        if isinstance(outcome := found[each], StreamkeepError):
            raise outcome
        offsets.append(outcome)
    return offsets


def _existing_host(client: Client, queue: str) -> Host:
    """Return a handle for calling the broker that coordinates the queue.

    Unlike `group_host`, the lookup never creates the internal topic that stores groups. It reports
    UnknownGroupError if that topic does not exist.
    """

    async def find(timeout_s: float) -> str | StreamkeepError:
        host = (await find_hosts(client, [queue], timeout_s=timeout_s, existing_only=True))[queue]
        return (
            UnknownGroupError(f"there is no queue {queue}") if isinstance(host, UnknownGroupError) else host
        )

    return Host(client, find)
