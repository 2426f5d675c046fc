"""Finds where a partition went on after each forced recovery of its cluster.

If the brokers' directories were restored from a copy, the offsets from there on are used a second time, and
what a sink has stored about them concerns other records.
"""

from __future__ import annotations

from streamkeep._cluster.client import Client
from streamkeep.connect.records import Partition
from streamkeep.offsets import epoch_end
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.image.apply import LOST_EPOCHS


def recoveries_of(client: Client, partition: Partition) -> int:
    """Return how many forced recoveries the partition has been through."""
    topic = client.metadata.view.topics.get(partition.topic)
    return 0 if topic is None else topic.partition(partition.number).leader_epoch // LOST_EPOCHS


async def recovery_offsets(client: Client, partition: Partition) -> list[int]:
    """Return the offset of the first record after each recovery, in ascending order."""
    key = TopicPartition(partition.topic, partition.number)
    numbers = range(1, recoveries_of(client, partition) + 1)
    return [await epoch_end(client, key, each * LOST_EPOCHS - 1) for each in numbers]
