"""What it means for a partition that a broker is set aside. Brokers and the coordinator share these rules.

A broker that is set aside keeps replicating, but nothing waits for it while enough others are in sync.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sized

from streamkeep_common.image.model import BrokerImage, ClusterImage, PartitionImage
from streamkeep_proto.v1.metadata_pb2 import SLOW_DISK, SetAside

LATE_S = 1.0
"""A probe's answer is late after this long, beyond what the lag at both ends explains."""
FORGIVING = 0.2
"""The rate at which a link that works makes up for having been late, so that loss and flapping add up."""
LEAST_COPIES = 2
"""The fewest in-sync replicas that setting a broker aside may leave, even if min ISR is lower."""


def sets_aside(image: ClusterImage) -> bool:
    """Return whether the cluster's brokers probe each other, and can be set aside."""
    return not image.set_aside_disabled


def is_minority(some: Sized, machines: Sized) -> bool:
    """Return whether these are fewer than half of the machines. No more may be set aside."""
    return 2 * len(some) < len(machines)


def is_manual(mark: SetAside | None) -> bool:
    """Return whether an operator has set the broker aside, which no verdict overrules."""
    return mark is not None and mark.manual


def is_needed(image: ClusterImage, broker_id: int) -> bool:
    """Return whether the broker is in any ISR. One that is set aside stays only in those that need it."""
    return any(broker_id in each.isr for topic in image.topics_of(broker_id) for each in topic.partitions)


def yields_leadership(
    brokers: Mapping[int, BrokerImage], partition: PartitionImage, broker_id: int, *, required: int
) -> bool:
    """Return whether the broker is set aside, and the partition has enough replicas to work without it.

    `required` is min ISR.
    """
    if not _is_aside(brokers, broker_id):
        return False
    return sum(not _is_aside(brokers, each) for each in partition.replicas) >= max(required, LEAST_COPIES)


def is_spared(
    brokers: Mapping[int, BrokerImage],
    partition: PartitionImage,
    broker_id: int,
    *,
    in_sync: Collection[int],
    required: int,
) -> bool:
    """Return whether the broker is set aside, and belongs outside an ISR that has the replicas `in_sync`."""
    broker = brokers.get(broker_id)
    if broker is None or (mark := broker.set_aside) is None:
        return False
    others = [
        brokers[each]
        for each in in_sync
        if each not in mark.stands_in_for and _is_sound(brokers, partition, each)
    ]
    if len(others) < max(required, LEAST_COPIES) or _completes_move(brokers, partition, broker_id, in_sync):
        return False
    can_keep_up = mark.cause == SLOW_DISK or mark.manual
    return not (can_keep_up and _is_only_copy_elsewhere(broker, others))


def _is_aside(brokers: Mapping[int, BrokerImage], broker_id: int) -> bool:
    return broker_id in brokers and brokers[broker_id].set_aside is not None


def _is_sound(brokers: Mapping[int, BrokerImage], partition: PartitionImage, broker_id: int) -> bool:
    broker = brokers.get(broker_id)
    directory_id = partition.directory_of(broker_id) or b""
    return broker is not None and broker.set_aside is None and not broker.is_full(directory_id)


def _completes_move(
    brokers: Mapping[int, BrokerImage], partition: PartitionImage, broker_id: int, in_sync: Collection[int]
) -> bool:
    """Return whether the partition is moving to this broker, and awaits only brokers that are set aside."""
    if not partition.is_moving:
        return False
    awaited = [each for each in partition.target_replicas if _is_aside(brokers, each)]
    return broker_id in awaited and partition._replace(isr=(*in_sync, *awaited)).is_at_target


def _is_only_copy_elsewhere(broker: BrokerImage, others: Collection[BrokerImage]) -> bool:
    """Return whether the others share one machine or one rack, and this broker is not in it."""
    machines, racks = {each.machine for each in others}, {each.rack for each in others}
    if len(machines) == 1 and broker.machine not in machines:
        return True
    return len(racks) == 1 and racks.isdisjoint(("", broker.rack))
