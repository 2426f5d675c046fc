"""Selects an in-sync replica in the consumer's rack to fetch from (KIP-392).

This module performs no I/O.
"""

from __future__ import annotations

from streamkeep_common.image import ClusterImage, PartitionImage
from streamkeep_proto.v1.errors_pb2 import LeaderHint


def preferred_read_replica(image: ClusterImage, partition: PartitionImage, rack: str) -> LeaderHint | None:
    """Return the follower that a consumer in `rack` should fetch from, or None for the leader.

    The follower must be in the committed ISR, unfenced and not set aside. The lowest broker id wins, so the
    choice is stable. An empty `rack` selects the leader.
    """
    leader = image.brokers.get(partition.leader)
    if not rack or leader is None or leader.rack == rack:
        return None
    for broker_id in sorted(partition.isr):
        broker = image.brokers.get(broker_id)
        if broker is not None and not broker.fenced and broker.set_aside is None and broker.rack == rack:
            return LeaderHint(
                broker_id=broker_id, address=broker.address, leader_epoch=partition.leader_epoch
            )
    return None
