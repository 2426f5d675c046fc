"""Creates the internal topics for consumer offsets and transactions, and extends them as brokers join."""

from __future__ import annotations

from streamkeep_common.balance import internal_replicas
from streamkeep_common.errors import InvalidReplicationFactorError, UnavailableError
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.limits import MIB
from streamkeep_common.settings import COMPACT
from streamkeep_common.topics import (
    INTERNAL_TOPICS,
    OFFSETS_PARTITIONS,
    OFFSETS_TOPIC,
    TRANSACTIONS_PARTITIONS,
)
from streamkeep_coordinator.metadata.create import create_topic
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.defaults import TopicDefaults
from streamkeep_coordinator.metadata.find import find_topic
from streamkeep_coordinator.metadata.placement.placement import candidates
from streamkeep_coordinator.metadata.placement.plans import RackRepairTargets, reassign_partitions
from streamkeep_coordinator.metadata.topic_settings import CLEANUP_POLICY
from streamkeep_proto.v1.coordinator_pb2 import (
    NewTopic,
    ReassignPartitionsRequest,
    ReassignPartitionsResponse,
    ReplicationFactorPlan,
)

_SEGMENT_BYTES = MIB
"""The segment size of internal topics.

It is small to keep failover fast: a new leader must replay the active segment, which is never compacted.
"""
INTERNAL_SETTINGS = {CLEANUP_POLICY: COMPACT, "segment_bytes": str(_SEGMENT_BYTES)}


def create_internal_topic(
    image: ClusterImage, *, name: str, chosen_id: bytes, defaults: TopicDefaults
) -> Decision[None]:
    """Create an internal topic if it does not exist.

    Raises the retriable UnavailableError if no broker can host it now.
    """
    draft = Draft(image)
    if image.topic(name) is None:
        partitions = OFFSETS_PARTITIONS if name == OFFSETS_TOPIC else TRANSACTIONS_PARTITIONS
        new = NewTopic(name=name, partitions=partitions, settings=INTERNAL_SETTINGS)
        defaults.seed(draft)
        try:
            create_topic(draft, new, chosen_id, defaults, internal=True)
        except InvalidReplicationFactorError as error:
            raise UnavailableError(
                f"{name} cannot be created: {error.message}",
                advice="Check the brokers with `streamctl cluster health`.",
            ) from None
    return draft.decide(None)


def hosting_brokers(image: ClusterImage) -> set[int]:
    """Return the leaders of the internal topics, which host all groups and transactions."""
    topics = filter(None, map(image.topic, INTERNAL_TOPICS))
    return {partition.leader for topic in topics for partition in topic.partitions}


def lacking_replicas(image: ClusterImage) -> TopicImage | None:
    """Return an internal topic that needs more replicas and can get them now, or None."""
    wanted = internal_replicas(candidates(image))
    for name in INTERNAL_TOPICS:
        topic = image.topic(name)
        if topic is not None and topic.internal and topic.replication_factor < wanted:
            return topic
    return None


def crowding_a_rack(image: ClusterImage) -> TopicImage | None:
    """Return an internal topic with a rack violation that can be repaired now, or None.

    Internal topics take the first brokers that start, which are often all in one rack.
    """
    for name in INTERNAL_TOPICS:
        topic = image.topic(name)
        if topic is not None and topic.internal and any(RackRepairTargets(image, topic).partitions()):
            return topic
    return None


def add_replicas(image: ClusterImage, *, name: str) -> Decision[ReassignPartitionsResponse]:
    """Raise a topic's replication factor to the number of available machines, but at most INTERNAL_REPLICAS.

    The factor is never lowered, even if brokers have been fenced since `lacking_replicas` chose the topic.
    """
    wanted = internal_replicas(candidates(image))
    if find_topic(image, name).replication_factor >= wanted:
        return Draft(image).decide(ReassignPartitionsResponse())
    plan = ReplicationFactorPlan(topic=name, replication_factor=wanted)
    return reassign_partitions(image, ReassignPartitionsRequest(replication_factor=plan))
