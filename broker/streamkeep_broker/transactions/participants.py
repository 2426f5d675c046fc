"""Converts the partitions and groups that take part in a transaction to and from protobuf messages.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep_common.image import ClusterImage, PartitionImage
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from streamkeep_proto.v1.groups_pb2 import TopicPartitions
from streamkeep_proto.v1.transactions_pb2 import Participants

Participant = tuple[bytes, int] | str
"""A partition (topic id and partition number) or consumer group (its name) that is part of a transaction."""


def unpack(message: Participants) -> list[Participant]:
    partitions = [(topic.topic_id, number) for topic in message.topics for number in topic.partitions]
    return [*partitions, *message.groups]


def pack(participants: Iterable[Participant]) -> Participants:
    """Encode a transaction's partitions and consumer groups as a protobuf message, without duplicates."""
    topics: dict[bytes, list[int]] = {}
    groups = []
    for each in dict.fromkeys(participants):
        if isinstance(each, str):
            groups.append(each)
        else:
            topics.setdefault(each[0], []).append(each[1])
    return Participants(
        topics=[
            TopicPartitions(topic_id=each, partitions=sorted(numbers)) for each, numbers in topics.items()
        ],
        groups=groups,
    )


def locate(image: ClusterImage, participant: Participant) -> PartitionImage | None:
    """Return the partition to which the marker for a transaction's partition or group is written.

    Returns None if that partition is not in the cluster metadata.
    """
    if not isinstance(participant, str):
        return image.partition(*participant)
    topic = image.topic(OFFSETS_TOPIC)
    return None if topic is None else topic.partitions[partition_of_group(participant)]
