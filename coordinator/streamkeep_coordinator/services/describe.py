"""Converts the cluster metadata into the response messages of the metadata and admin services."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import TypeVar

from streamkeep_common.errors import UnknownTopicError, to_proto
from streamkeep_common.image import ClusterImage, PartitionImage, TopicImage
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.seams import RpcError, Status
from streamkeep_coordinator.consensus import Consensus
from streamkeep_coordinator.metadata.limits import MAX_PARTITIONS_PER_CLUSTER
from streamkeep_coordinator.metadata.topic_settings import all_settings
from streamkeep_proto.v1.coordinator_pb2 import (
    BrokerInfo,
    CoordinatorInfo,
    PartitionInfo,
    TopicInfo,
    TopicListing,
)
from streamkeep_proto.v1.metadata_pb2 import TOPIC_WRITABLE

D = TypeVar("D")

PARTITIONS_IN_ONE_GO = 1_000
"""The number of partitions to describe (about 10 ms of work) before yielding to the event loop."""


class Describer:
    """Describes the cluster's coordinators. `coordinator_id` and `address` identify this one."""

    def __init__(self, consensus: Consensus, coordinator_id: int, address: Callable[[], str]) -> None:
        self._consensus = consensus
        self._coordinator_id = coordinator_id
        self._address = address

    def coordinators(self, image: ClusterImage) -> list[CoordinatorInfo]:
        """Return the quorum members in id order, or only this coordinator if no quorum is known."""
        active_id = self._consensus.active_id
        if image.quorum is None:
            is_active = active_id == self._coordinator_id
            own = CoordinatorInfo(
                coordinator_id=self._coordinator_id, address=self._address(), active=is_active
            )
            return [own]
        return [
            CoordinatorInfo(
                coordinator_id=member.coordinator_id,
                address=member.address,
                active=member.coordinator_id == active_id,
            )
            for member in image.quorum.members
        ]


async def collect(described: Iterable[D], partitions: Callable[[D], int]) -> list[D]:
    """Collect lazily built topic descriptions into a list, periodically yielding to the event loop.

    `partitions` returns the number of partitions in one description. Yielding matters because describing a
    large cluster takes a second, and a coordinator that is silent for that long is presumed dead.

    Raises RpcError(INVALID_ARGUMENT) if the descriptions have more partitions in total than a cluster may
    have. Without that limit, a request that names a large topic many times could exhaust memory.
    """
    collected: list[D] = []
    since_yield = total = 0
    for each in described:
        collected.append(each)
        since_yield += partitions(each)
        total += partitions(each)
        if total > MAX_PARTITIONS_PER_CLUSTER:
            raise RpcError(Status.INVALID_ARGUMENT, "the request lists the same topics too many times")
        if since_yield >= PARTITIONS_IN_ONE_GO:
            since_yield = 0
            await asyncio.sleep(0)
    return collected


def broker_infos(image: ClusterImage) -> list[BrokerInfo]:
    """Describe all brokers, in id order."""
    return [
        BrokerInfo(
            broker_id=broker.broker_id,
            broker_epoch=broker.broker_epoch,
            address=broker.address,
            rack=broker.rack,
            fenced=broker.fenced,
            draining=broker.draining,
            replicas=image.replica_counts.get(broker.broker_id, 0),
            leaders=image.leader_counts.get(broker.broker_id, 0),
            directory_ids=broker.directory_ids,
        )
        for broker in image.brokers.values()
    ]


def topics_by_name(image: ClusterImage) -> list[TopicImage]:
    return [image.topics[image.topic_ids[name]] for name in sorted(image.topic_ids)]


def topic_info(image: ClusterImage, topic: TopicImage, *, in_detail: bool = False) -> TopicInfo:
    return TopicInfo(
        name=topic.name,
        topic_id=topic.topic_id,
        partitions=[_partition_info(each, in_detail=in_detail) for each in topic.partitions],
        settings=all_settings(image, topic) if in_detail else (),
        internal=topic.internal,
        mirror=topic.mirror,
        replica_goal=topic.replica_goal,
        closed_at_ms=topic.closed_at_ms,
        is_tiered=in_detail and topic.is_tiered,
        deletion_hold=topic.hold if in_detail else None,
        kafka_configs=topic.kafka_configs if in_detail else None,
    )


def named_topic_info(image: ClusterImage, name: str, *, in_detail: bool = False) -> TopicInfo:
    """Describe the topic with this name. The result holds an error if it does not exist."""
    topic = image.topic(name)
    if topic is None:
        return TopicInfo(name=name, error=to_proto(UnknownTopicError(f"there is no topic {name}")))
    return topic_info(image, topic, in_detail=in_detail)


def identified_topic_info(image: ClusterImage, topic_id: bytes) -> TopicInfo:
    """Describe the topic with this id. The result holds an error if it does not exist."""
    topic = image.topics.get(topic_id)
    if topic is None:
        error = UnknownTopicError(f"there is no topic with id {topic_id[:ID_BYTES].hex()}")
        return TopicInfo(topic_id=topic_id, error=to_proto(error))
    return topic_info(image, topic)


def topic_listing(topic: TopicImage) -> TopicListing:
    return TopicListing(
        name=topic.name,
        topic_id=topic.topic_id,
        partitions=len(topic.partitions),
        replication_factor=topic.replication_factor,
        internal=topic.internal,
        state=TOPIC_WRITABLE if topic.mirror is None else topic.mirror.state,
        link="" if topic.mirror is None else topic.mirror.link,
    )


def _partition_info(partition: PartitionImage, *, in_detail: bool) -> PartitionInfo:
    return PartitionInfo(
        partition=partition.partition,
        leader=partition.leader,
        leader_epoch=partition.leader_epoch,
        partition_epoch=partition.partition_epoch,
        replicas=partition.replicas,
        isr=partition.isr,
        elr=partition.elr,
        adding_replicas=partition.adding_replicas,
        removing_replicas=partition.removing_replicas,
        last_members=partition.last_members,
        directory_ids=partition.directory_ids if in_detail else (),
        move_rate_bytes=partition.move_rate_bytes,
    )
