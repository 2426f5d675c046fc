"""Answers Metadata and DescribeCluster requests from the broker's own copy of the cluster metadata."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Iterable, Mapping
from typing import Final

from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.endpoints import endpoints
from streamkeep_broker.kafka.handlers.topics import create_missing_topics, invalid_name
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.framing import encode_ahead
from streamkeep_broker.kafka.wire.metadata import (
    BROKER_ENDPOINTS,
    DESCRIBE_CLUSTER,
    METADATA,
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from streamkeep_broker.kafka.wire.schema import NO_UUID
from streamkeep_common.access.rules import select
from streamkeep_common.authorization.terms import CLUSTER, DESCRIBE, TOPIC
from streamkeep_common.image import ClusterImage, PartitionImage, TopicImage

PARTITIONS_PER_TURN: Final = 1_000
"""How many partitions a Metadata request describes, in a few milliseconds, before other tasks get to run."""


class MetadataHandlers(Handlers):
    """Describes brokers and topics. The live broker with the lowest id is reported as the controller."""

    @handles(METADATA, access=Access([(DESCRIBE, TOPIC)], "A listing of all topics omits the others."))
    async def metadata(self, request: MetadataRequest, call: Call) -> MetadataResponse:
        not_created = await self._create_missing(request, call)
        image = self.broker.image()
        brokers = endpoints(image, call.listener)
        found: Iterable[TopicImage | MetadataResponseTopic]
        if request.topics is None or (call.version == 0 and not request.topics):
            found = await select(image.topics.values(), lambda each: call.may(DESCRIBE, TOPIC, each.name))
        else:
            wanted = dict.fromkeys(map(_name_or_id, request.topics))
            found = (_find_topic(image, each, not_created, call) for each in wanted)
        return MetadataResponse(
            brokers=[
                MetadataResponseBroker(node_id=broker_id, host=host, port=port, rack=rack)
                for broker_id, (host, port, rack) in brokers.items()
            ],
            cluster_id=image.cluster_id,
            controller_id=min(brokers, default=-1),
            topics=await _encode_topics(found, brokers, request, call),
            cluster_authorized_operations=call.authorized_operations(
                CLUSTER, is_wanted=request.include_cluster_authorized_operations
            ),
        )

    async def _create_missing(self, request: MetadataRequest, call: Call) -> Mapping[str, ErrorCode]:
        if not request.allow_auto_topic_creation or self.broker.settings.kafka_auto_create_topics == "off":
            return {}
        names = (each.name for each in request.topics or () if each.name)
        return await create_missing_topics(self.broker, names, call)

    @handles(DESCRIBE_CLUSTER, access=Access(needs=[]))
    async def describe_cluster(self, request: DescribeClusterRequest, call: Call) -> DescribeClusterResponse:
        if request.endpoint_type != BROKER_ENDPOINTS:
            return DescribeClusterResponse(
                error_code=ErrorCode.MISMATCHED_ENDPOINT_TYPE,
                error_message="Only brokers serve the Kafka protocol; connect with bootstrap.servers.",
            )
        image = self.broker.image()
        brokers = endpoints(image, call.listener)
        return DescribeClusterResponse(
            cluster_id=image.cluster_id,
            controller_id=min(brokers, default=-1),
            brokers=[
                DescribeClusterBroker(broker_id=broker_id, host=host, port=port, rack=rack)
                for broker_id, (host, port, rack) in brokers.items()
            ],
            cluster_authorized_operations=call.authorized_operations(
                CLUSTER, is_wanted=request.include_cluster_authorized_operations
            ),
        )


def _name_or_id(topic: MetadataRequestTopic) -> str | bytes:
    return topic.name or ("" if topic.topic_id == NO_UUID else topic.topic_id)


def _find_topic(
    image: ClusterImage, wanted: str | bytes, not_created: Mapping[str, ErrorCode], call: Call
) -> TopicImage | MetadataResponseTopic:
    """Return the topic with this name or id, or else a Metadata entry with the error code for it.

    `not_created` has the error codes of the topics that could not be created automatically.
    """
    if isinstance(wanted, bytes):
        topic = image.topics.get(wanted)
        error = ErrorCode.UNKNOWN_TOPIC_ID if topic is None else call.check(DESCRIBE, TOPIC, topic.name)
        if topic is None or error:
            return MetadataResponseTopic(error_code=error, name=None, topic_id=wanted)
        return topic
    if error := call.check(DESCRIBE, TOPIC, wanted):
        return MetadataResponseTopic(error_code=error, name=wanted)
    if (topic := image.topic(wanted)) is not None:
        return topic
    if failure := invalid_name(wanted):
        return MetadataResponseTopic(error_code=failure.code, name=wanted)
    error = not_created.get(wanted, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    return MetadataResponseTopic(error_code=error, name=wanted)


async def _encode_topics(
    found: Iterable[TopicImage | MetadataResponseTopic],
    reachable: Container[int],
    request: MetadataRequest,
    call: Call,
) -> list[MetadataResponseTopic]:
    encoded, partitions = [], 0
    for each in found:
        topic = _describe_topic(each, reachable, request, call) if isinstance(each, TopicImage) else each
        encoded.append(encode_ahead(METADATA, call.version, topic))
        partitions += max(len(topic.partitions), 1)
        if partitions >= PARTITIONS_PER_TURN:
            partitions = 0
            await asyncio.sleep(0)
    return encoded


def _describe_topic(
    topic: TopicImage, reachable: Container[int], request: MetadataRequest, call: Call
) -> MetadataResponseTopic:
    return MetadataResponseTopic(
        name=topic.name,
        topic_id=topic.topic_id,
        is_internal=topic.internal,
        partitions=[_describe_partition(each, reachable) for each in topic.partitions],
        topic_authorized_operations=call.authorized_operations(
            TOPIC, topic.name, is_wanted=request.include_topic_authorized_operations
        ),
    )


def _describe_partition(partition: PartitionImage, reachable: Container[int]) -> MetadataResponsePartition:
    has_leader = partition.leader in reachable
    return MetadataResponsePartition(
        error_code=ErrorCode.NONE if has_leader else ErrorCode.LEADER_NOT_AVAILABLE,
        partition_index=partition.partition,
        leader_id=partition.leader if has_leader else -1,
        leader_epoch=partition.leader_epoch,
        replica_nodes=partition.replicas,
        isr_nodes=partition.isr,
        offline_replicas=[each for each in partition.replicas if each not in reachable],
    )
