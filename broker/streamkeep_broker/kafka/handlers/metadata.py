"""Answers Metadata and DescribeCluster requests from the broker's own copy of the cluster metadata."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Iterable, Mapping
from functools import lru_cache, partial
from typing import Final, cast

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.endpoints import controller_id, endpoints, offered_endpoints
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

CACHED_ENCODINGS: Final = 4
"""For how many versions of the response, or sets of reachable brokers, the encoded topics are kept."""


class MetadataHandlers(Handlers):
    """Describes brokers and topics. The live broker with the lowest id is reported as the controller."""

    def __init__(self, broker: BrokerServices) -> None:
        super().__init__(broker)
        self._encoded_topics = lru_cache(CACHED_ENCODINGS)(_EncodedTopics)

    @handles(METADATA, access=Access([(DESCRIBE, TOPIC)], "A listing of all topics omits the others."))
    async def metadata(self, request: MetadataRequest, call: Call) -> MetadataResponse:
        not_created = await self._create_missing(request, call)
        image = self.broker.image()
        brokers = offered_endpoints(image, endpoints(image, call.listener))
        found: Iterable[TopicImage | MetadataResponseTopic]
        if request.topics is None or (call.version == 0 and not request.topics):
            found = await select(image.topics.values(), lambda each: call.may(DESCRIBE, TOPIC, each.name))
        else:
            wanted = dict.fromkeys(map(_name_or_id, request.topics))
            found = (_find_topic(image, each, not_created, call) for each in wanted)
        encoder = self._encoded_topics(call.version, frozenset(brokers))
        encoder.forget_deleted(image)
        is_wanted = request.include_topic_authorized_operations
        # After a response without brokers, librdkafka may never connect again.
        listed = brokers or endpoints(image, call.listener, with_fenced=True)
        return MetadataResponse(
            brokers=[
                MetadataResponseBroker(node_id=broker_id, host=host, port=port, rack=rack)
                for broker_id, (host, port, rack) in listed.items()
            ],
            cluster_id=image.cluster_id,
            controller_id=controller_id(image, brokers),
            topics=await encoder.encode(
                found, partial(call.authorized_operations, TOPIC, is_wanted=is_wanted)
            ),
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
        brokers = endpoints(image, call.listener, with_fenced=request.include_fenced_brokers)
        return DescribeClusterResponse(
            cluster_id=image.cluster_id,
            controller_id=controller_id(image, brokers),
            brokers=[
                DescribeClusterBroker(
                    broker_id=broker_id,
                    host=host,
                    port=port,
                    rack=rack,
                    is_fenced=not image.is_live(broker_id),
                )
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


class _EncodedTopics:
    """Encodes topics for one version of the response and one set of reachable brokers, and keeps the results.

    A topic's image is immutable, so an encoding is valid for as long as the cluster has that same object.
    """

    def __init__(self, version: int, reachable: Container[int]) -> None:
        self._version = version
        self._reachable = reachable
        self._cached: dict[bytes, tuple[TopicImage, int, MetadataResponseTopic]] = {}

    def forget_deleted(self, image: ClusterImage) -> None:
        """Drop the deleted topics, once there are enough of them to be worth a scan."""
        if len(self._cached) > 1.1 * len(image.topics):
            self._cached = {key: each for key, each in self._cached.items() if key in image.topics}

    async def encode(
        self, found: Iterable[TopicImage | MetadataResponseTopic], operations: Callable[[str], int]
    ) -> list[MetadataResponseTopic]:
        """Return the encoded topics. `operations` returns the client's authorized operations on one."""
        encoded, work = [], 0
        for each in found:
            if isinstance(each, TopicImage):
                allowed, cached = operations(each.name), self._cached.get(each.topic_id)
                if cached is None or cached[0] is not each or cached[1] != allowed:
                    cached = self._cached[each.topic_id] = each, allowed, await self._encode(each, allowed)
                    work += len(each.partitions)
                encoded.append(cached[2])
            else:
                encoded.append(encode_ahead(METADATA, self._version, each))
            work += 1
            if work >= PARTITIONS_PER_TURN:
                work = 0
                await asyncio.sleep(0)
        return encoded

    async def _encode(self, topic: TopicImage, operations: int) -> MetadataResponseTopic:
        partitions = []
        for number, each in enumerate(topic.partitions, start=1):
            partitions.append(
                encode_ahead(METADATA, self._version, _describe_partition(each, self._reachable))
            )
            if number % PARTITIONS_PER_TURN == 0:
                await asyncio.sleep(0)
        described = MetadataResponseTopic(
            name=topic.name,
            topic_id=topic.topic_id,
            is_internal=topic.internal,
            partitions=partitions,
            topic_authorized_operations=operations,
        )
        return cast(MetadataResponseTopic, encode_ahead(METADATA, self._version, described))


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
