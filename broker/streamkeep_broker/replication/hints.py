"""Leader hints and errors for partitions that this broker does not lead or host."""

from __future__ import annotations

from streamkeep_common.errors import (
    InvalidRequestError,
    NotLeaderError,
    StreamkeepError,
    UnknownPartitionError,
    UnknownTopicError,
)
from streamkeep_common.image import ClusterImage, PartitionImage
from streamkeep_common.limits import ID_BYTES
from streamkeep_proto.v1.errors_pb2 import LeaderHint


def leader_hint(image: ClusterImage, partition: PartitionImage) -> LeaderHint | None:
    """Return the leader's id, address and epoch, or None if the partition has no leader."""
    leader = image.brokers.get(partition.leader)
    if leader is None:
        return None
    return LeaderHint(broker_id=partition.leader, address=leader.address, leader_epoch=partition.leader_epoch)


def not_hosted_error(image: ClusterImage, topic_id: bytes, number: int, *, broker_id: int) -> StreamkeepError:
    """Return the error that explains why the broker does not host the partition."""
    if len(topic_id) != ID_BYTES:  # for example, hex or UUID text; a retry would not help
        return InvalidRequestError(f"topic_id has {len(topic_id)} bytes, not {ID_BYTES}")
    if not image.index:
        return NotLeaderError(f"broker {broker_id} has just started and has no metadata yet")
    topic = image.topics.get(topic_id)
    if topic is None:
        return UnknownTopicError(f"broker {broker_id} has no metadata for topic id {topic_id.hex()}")
    if number >= len(topic.partitions):
        return UnknownPartitionError(
            f"topic {topic.name} has {len(topic.partitions)} partitions; partition {number} does not exist"
        )
    hint = leader_hint(image, topic.partitions[number])
    return NotLeaderError(f"broker {broker_id} does not host {topic.name}-{number}", leader=hint)
