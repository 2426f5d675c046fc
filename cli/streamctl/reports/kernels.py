"""Finds replicas on brokers that have addresses of their own, but run on one kernel, as pods on a node do.

This module performs no I/O.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from itertools import combinations
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.balance import target_replicas
from streamctl.reports.problems import Problem
from streamctl.text import brokers_text, counted, id_list
from streamkeep import StreamkeepError
from streamkeep_common.balance import Racks, Replicas, siblings

if TYPE_CHECKING:
    from streamkeep_proto.v1.broker_pb2 import LogDir
    from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, TopicInfo

Dirs = Mapping[int, "Sequence[LogDir] | StreamkeepError"]
"""The log directories of each broker, or why they are unknown."""


def brokers_by_kernel(dirs: Dirs) -> list[frozenset[int]]:
    """Group the brokers whose kernel is known. A file system's name begins with the kernel's boot id."""
    by_boot_id = defaultdict[str, set[int]](set)
    for number, own in dirs.items():
        for each in () if isinstance(own, StreamkeepError) else own:
            by_boot_id[each.file_system.rpartition("/")[0]].add(number)
    return sorted((frozenset(ids) for boot_id, ids in by_boot_id.items() if boot_id), key=min)


def shared_kernels(
    brokers: Sequence[BrokerInfo], topics: Sequence[TopicInfo], dirs: Dirs
) -> Iterator[Problem]:
    """Yield a warning for each kernel that has several replicas of a partition.

    A cluster on loopback is meant to be on one machine.
    """
    networked = {each.broker_id for each in brokers if not each.on_loopback}
    kernels = [each & networked for each in brokers_by_kernel(dirs)]
    for kernel in (each for each in kernels if len(each) > 1):
        if not (crowded := _crowded(kernel, brokers, topics)):
            continue
        topic, partition, replicas = crowded[0]
        hosts = len(kernels) + len(networked.difference(*kernels))  # A broker that is down may have its own.
        yield kinds.SHARED_KERNEL.of(
            id_list(sorted(kernel)),
            *(["few-hosts"] if hosts < len(replicas) else _rack_cases(kernel, brokers)),
            topics=[topic],
            brokers=brokers_text(sorted(kernel)),
            amount=counted(len(crowded), "partition"),
            example=f"{topic}:{partition}",
        )


def _crowded(
    kernel: frozenset[int], brokers: Sequence[BrokerInfo], topics: Sequence[TopicInfo]
) -> list[tuple[str, int, Replicas]]:
    """Return the partitions with several replicas on this kernel, users' topics first.

    Shards with one address are left out, because they have the finding `shared-machine`.
    """
    shards = siblings(brokers)
    host = {each.broker_id: each.address.rpartition(":")[0] for each in brokers}

    @cache
    def is_crowded(replicas: Replicas) -> bool:
        pairs = combinations(kernel.intersection(replicas), 2)
        return any(other not in shards.get(one, ()) or host[one] != host[other] for one, other in pairs)

    return [
        (topic.name, number, replicas)
        for topic in sorted(topics, key=lambda each: each.name.startswith("__"))
        for number, replicas in enumerate(map(target_replicas, topic.partitions))
        if is_crowded(replicas)
    ]


def _rack_cases(kernel: frozenset[int], brokers: Sequence[BrokerInfo]) -> list[str]:
    """A rebalance is enough if the kernel's brokers count as a rack, and no other broker is in it."""
    racks = Racks(brokers)
    rack = racks.of([min(kernel)])
    is_own_rack = kernel == {each.broker_id for each in brokers if racks.of([each.broker_id]) == rack}
    return ["own-rack"] if is_own_rack else []
