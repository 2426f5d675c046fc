"""Describes, alters and deletes the offsets of share groups, which are the progress of their queues."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from streamkeep_broker.groups.queues.state import END
from streamkeep_broker.groups.shares import calls
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.forwarding import SUCCESS, Failure
from streamkeep_broker.kafka.handlers.consumer_groups import (
    heartbeat_error,
)
from streamkeep_broker.kafka.handlers.groups import check_group
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import share_groups as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.schema import NO_UUID
from streamkeep_common import methods
from streamkeep_common.authorization.terms import DELETE, DESCRIBE, GROUP, READ, TOPIC
from streamkeep_common.errors import StreamkeepError, raise_if_error
from streamkeep_common.image import TopicImage
from streamkeep_common.share_groups import share_queue_name
from streamkeep_proto.v1.groups_pb2 import (
    CommitOffsetsRequest,
    CommitOffsetsResponse,
    DeleteOffsetsRequest,
    TopicPartitions,
)
from streamkeep_proto.v1.queues_pb2 import QueueInfo

_UNKNOWN: Final = Failure(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "The topic or partition does not exist.")


class ShareOffsetHandlers(Handlers):
    """Checks the client's access on the group's host, and calls the hosts of the group's queues."""

    def _topic(self, call: Call, operation: str, name: str) -> TopicImage | Failure:
        if denied := call.check(operation, TOPIC, name):
            return Failure(denied, "Topic authorization failed.")
        return self.broker.image().topic(name) or _UNKNOWN

    # --- describing ---

    @handles(
        wire.DESCRIBE_SHARE_GROUP_OFFSETS,
        access=Access([(DESCRIBE, GROUP), (DESCRIBE, TOPIC)], "A request for all topics omits the others."),
    )
    async def describe_offsets(
        self, request: wire.DescribeShareGroupOffsetsRequest, call: Call
    ) -> wire.DescribeShareGroupOffsetsResponse:
        groups = {each.group_id: each for each in request.groups}
        return wire.DescribeShareGroupOffsetsResponse(
            groups=[await self._describe(each, call) for each in groups.values()]
        )

    async def _describe(self, asked: wire.RequestedGroup, call: Call) -> wire.GroupProgress:
        name = asked.group_id
        if refusal := check_group(call, DESCRIBE, name):
            return wire.GroupProgress(group_id=name, error_code=refusal)
        try:
            if asked.topics is None:
                return wire.GroupProgress(group_id=name, topics=await self._describe_all(name, call))
            topics = [await self._describe_topic(name, each, call) for each in asked.topics]
        except StreamkeepError as error:
            return wire.GroupProgress(
                group_id=name, error_code=heartbeat_error(error), error_message=error.message
            )
        return wire.GroupProgress(group_id=name, topics=topics)

    async def _describe_all(self, name: str, call: Call) -> list[wire.TopicProgress]:
        peers = self.broker.hosts.peers
        queues = [
            await calls.describe_queue(peers, name, each) for each in await calls.list_queues(peers, name)
        ]
        return [
            _progress(topic, range(len(topic.partitions)), queue)
            for queue in filter(None, queues)
            if (topic := self.broker.image().topic(queue.definition.topic))
            and call.may(DESCRIBE, TOPIC, topic.name)
        ]

    async def _describe_topic(self, name: str, asked: wire.RequestedTopic, call: Call) -> wire.TopicProgress:
        topic = self._topic(call, DESCRIBE, asked.topic_name)
        if not isinstance(topic, Failure):
            return _progress(
                topic, asked.partitions, await calls.find_queue(self.broker.hosts.peers, name, topic.name)
            )
        failure = SUCCESS if topic is _UNKNOWN else topic  # As in Kafka, a missing topic just has no offsets.
        partitions = [
            wire.PartitionProgress(
                partition_index=number, error_code=failure.code, error_message=failure.message
            )
            for number in asked.partitions
        ]
        return wire.TopicProgress(topic_name=asked.topic_name, topic_id=NO_UUID, partitions=partitions)

    # --- altering ---

    @handles(
        wire.ALTER_SHARE_GROUP_OFFSETS,
        access=Access([(READ, GROUP), (READ, TOPIC)]),
    )
    async def alter_offsets(
        self, request: wire.AlterShareGroupOffsetsRequest, call: Call
    ) -> wire.AlterShareGroupOffsetsResponse:
        name = request.group_id
        if refusal := check_group(call, READ, name):
            return wire.AlterShareGroupOffsetsResponse(error_code=refusal)
        topics = [(each, self._topic(call, READ, each.topic_name)) for each in request.topics]
        outcome = SUCCESS
        try:
            async with self.broker.hosts.groups.find(name).shares.closed(name, creates=True):
                for asked, topic in topics:
                    starts = {
                        each.partition_index: each.start_offset
                        for each in asked.partitions
                        if not _check_start(topic, each)
                    }
                    if starts and not isinstance(topic, Failure):
                        await self._reset(name, topic, starts, call)
        except StreamkeepError as error:
            outcome = Failure(heartbeat_error(error), error.message)
            topics = [(asked, topic) for asked, topic in topics if isinstance(topic, Failure)]
        return wire.AlterShareGroupOffsetsResponse(
            error_code=outcome.code,
            error_message=outcome.message,
            responses=[_altered(asked, topic) for asked, topic in topics],
        )

    async def _reset(self, name: str, topic: TopicImage, starts: Mapping[int, int], call: Call) -> None:
        broker, reset, outcome = self.broker, CommitOffsetsRequest(group=name), None
        offsets = reset.topics.add(topic_id=topic.topic_id)
        for number, offset in starts.items():
            offsets.partitions.add(partition=number, offset=offset)
        peers, config = (
            broker.hosts.peers,
            broker.hosts.groups.find(name).shares.config(name, broker.settings),
        )
        try:
            await calls.ensure_queue(
                peers, name, topic, config.offset_reset, now_ms=broker.clock.now_ms(), starts=starts
            )
            await calls.reset_queue(peers, share_queue_name(name, topic.name), offsets)
            outcome = CommitOffsetsResponse()
        finally:
            broker.access.audit_reset(call.info, call.api.name, reset, outcome)

    # --- deleting ---

    @handles(
        wire.DELETE_SHARE_GROUP_OFFSETS,
        access=Access([(DELETE, GROUP), (READ, TOPIC)]),
    )
    async def delete_offsets(
        self, request: wire.DeleteShareGroupOffsetsRequest, call: Call
    ) -> wire.DeleteShareGroupOffsetsResponse:
        name = request.group_id
        if refusal := check_group(call, DELETE, name):
            return wire.DeleteShareGroupOffsetsResponse(error_code=refusal)
        topics = {each.topic_name: self._topic(call, READ, each.topic_name) for each in request.topics}
        results = {key: each for key, each in topics.items() if isinstance(each, Failure)}
        outcome = SUCCESS
        try:
            async with self.broker.hosts.groups.confirmed(name) as shard:
                shard.shares.check_empty(name)
            for topic in topics.values():
                if not isinstance(topic, Failure):
                    results[topic.name] = await self._delete(name, topic, call)
        except StreamkeepError as error:
            outcome = Failure(heartbeat_error(error), error.message)
        responses = [
            wire.DeletedTopic(
                topic_name=key, topic_id=_id_of(topics[key]), error_code=each.code, error_message=each.message
            )
            for key, each in results.items()
        ]
        return wire.DeleteShareGroupOffsetsResponse(
            error_code=outcome.code, error_message=outcome.message, responses=responses
        )

    async def _delete(self, name: str, topic: TopicImage, call: Call) -> Failure:
        if await calls.find_queue(self.broker.hosts.peers, name, topic.name) is None:
            return Failure(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "The group has no offsets in this topic.")
        whole = TopicPartitions(topic_id=topic.topic_id, partitions=range(len(topic.partitions)))
        response = await call.rpc(methods.DELETE_OFFSETS, DeleteOffsetsRequest(group=name, topics=[whole]))
        raise_if_error(response.error)
        return SUCCESS


def _id_of(topic: TopicImage | Failure) -> bytes:
    return NO_UUID if isinstance(topic, Failure) else topic.topic_id


def _progress(topic: TopicImage, numbers: Sequence[int], queue: QueueInfo | None) -> wire.TopicProgress:
    known = {
        each.partition: wire.PartitionProgress(
            partition_index=each.partition,
            start_offset=each.start_offset,
            leader_epoch=partition.leader_epoch,
            lag=each.lag if each.HasField("lag") else -1,
        )
        for each, partition in zip(() if queue is None else queue.partitions, topic.partitions, strict=False)
    }
    partitions = [known.get(number) or wire.PartitionProgress(partition_index=number) for number in numbers]
    return wire.TopicProgress(topic_name=topic.name, topic_id=topic.topic_id, partitions=partitions)


def _check_start(topic: TopicImage | Failure, start: wire.PartitionStart) -> Failure | None:
    if isinstance(topic, Failure):
        return topic
    if not 0 <= start.partition_index < len(topic.partitions):
        return _UNKNOWN
    if not 0 <= start.start_offset < END:
        return Failure(ErrorCode.INVALID_REQUEST, f"{start.start_offset} is not a valid start offset.")
    return None


def _altered(asked: wire.TopicStarts, topic: TopicImage | Failure) -> wire.AlteredTopic:
    results = ((each.partition_index, _check_start(topic, each) or SUCCESS) for each in asked.partitions)
    partitions = [
        wire.AlteredPartition(partition_index=number, error_code=result.code, error_message=result.message)
        for number, result in results
    ]
    return wire.AlteredTopic(topic_name=asked.topic_name, topic_id=_id_of(topic), partitions=partitions)
