"""Unclean recovery (KIP-966), which elects the replica with the longest log when the ISR and ELR are empty.

The last members of the ISR and ELR report their last leader epoch and log end offset, and the highest pair
wins. The election is logged as possible data loss. Recovery waits for every member that still has its log
directory, even an offline one. An operator can skip the wait by requesting an unclean election.

If all these members have empty logs, the other replicas are asked too, because electing an empty leader would
make them discard their records.

The active coordinator keeps the reports in memory, and brokers resend them to its successor. This module
performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple, TypeAlias

from streamkeep_common.image import ClusterImage, LeaderAndIsr, PartitionImage
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.elections import unclean_election
from streamkeep_coordinator.metadata.members import has_directory, is_usable
from streamkeep_coordinator.metadata.partition_changes import Change, PartitionChanges
from streamkeep_coordinator.metadata.placement.placement import Placement
from streamkeep_coordinator.metadata.placement.relocation import record_unclean_leader, with_directories
from streamkeep_proto.v1.coordinator_pb2 import ReplicaReport

Key: TypeAlias = tuple[bytes, int]
"""A topic id and a partition number."""


class LogReach(NamedTuple):
    """How far a replica's log extends. A greater value means a more complete log."""

    last_epoch: int
    log_end_offset: int
    is_intact: bool = True
    """This only breaks ties, because a leader fills its holes from the other replicas."""


class _Report(NamedTuple):
    broker_epoch: int
    reach: LogReach


class _Waiting(NamedTuple):
    """The log end offsets collected so far for one leaderless partition, valid only at `partition_epoch`."""

    partition_epoch: int
    reports: dict[int, _Report]


class Winner(NamedTuple):
    """The broker that unclean recovery chose as leader, valid only while the partition epoch is unchanged."""

    broker_id: int
    partition_epoch: int
    is_empty: bool = False


class UncleanRecovery:
    """Collects the log end offsets that replicas report, and picks the one with the longest log to lead."""

    def __init__(self) -> None:
        self._waiting: dict[Key, _Waiting] = {}

    def __len__(self) -> int:
        """Return the number of partitions for which replicas have reported their log end offsets."""
        return len(self._waiting)

    @property
    def is_waiting(self) -> bool:
        return bool(self._waiting)

    def add_report(self, broker_id: int, broker_epoch: int, report: ReplicaReport) -> None:
        """Record a replica's reported log end offset, unless the report's partition epoch is outdated."""
        key = (report.topic_id, report.partition)
        waiting = self._waiting.get(key)
        if waiting is None or waiting.partition_epoch < report.partition_epoch:
            waiting = self._waiting[key] = _Waiting(report.partition_epoch, {})
        if waiting.partition_epoch == report.partition_epoch:
            reach = LogReach(report.last_epoch, report.log_end_offset, not report.has_holes)
            waiting.reports[broker_id] = _Report(broker_epoch, reach)

    def reach(self, image: ClusterImage, partition: PartitionImage) -> dict[int, LogReach]:
        """Return how far each live replica's log reaches (last epoch and log end offset), by broker id.

        Only replicas that have reported at the current partition epoch are included.
        """
        waiting = self._waiting.get((partition.topic_id, partition.partition))
        if waiting is None or waiting.partition_epoch != partition.partition_epoch:
            return {}
        return {
            broker_id: report.reach
            for broker_id, report in waiting.reports.items()
            if is_usable(image, partition, broker_id)
            and report.broker_epoch == image.brokers[broker_id].broker_epoch
        }

    def forget_led(self, image: ClusterImage) -> None:
        """Discard the reports for partitions that now have a leader or have been deleted."""
        for key in list(self._waiting):
            partition = image.partition(*key)
            if partition is None or partition.leader:
                del self._waiting[key]

    def winners(self, image: ClusterImage) -> dict[Key, Winner]:
        """Return the replica to elect for each partition that has all the reports it needs.

        Outdated reports are discarded.
        """
        winners: dict[Key, Winner] = {}
        for key, waiting in list(self._waiting.items()):
            partition = image.partition(*key)
            if partition is None or partition.partition_epoch > waiting.partition_epoch:
                del self._waiting[key]
            elif leader := _winner(image, partition, waiting):
                is_empty = not waiting.reports[leader].reach.log_end_offset
                winners[key] = Winner(leader, waiting.partition_epoch, is_empty)
        return winners


def furthest(image: ClusterImage, partition: PartitionImage, sources: Iterable[UncleanRecovery]) -> int:
    """Return the live broker that reported the partition's longest log, or 0 if none has reported."""
    reach = _reach(image, partition, sources)
    return max(
        (each for each in partition.replicas if each in reach), key=lambda each: reach[each], default=0
    )


def all_live_replicas_reported(
    image: ClusterImage, partition: PartitionImage, sources: Iterable[UncleanRecovery]
) -> bool:
    """Return whether all live replicas have reported their log end offsets, or the partition has a leader."""
    reach = _reach(image, partition, sources)
    return bool(partition.leader) or not any(
        is_usable(image, partition, each) and each not in reach for each in partition.replicas
    )


def _reach(
    image: ClusterImage, partition: PartitionImage, sources: Iterable[UncleanRecovery]
) -> dict[int, LogReach]:
    reach: dict[int, LogReach] = {}
    for each in sources:
        reach |= each.reach(image, partition)
    return reach


def elect_winners(image: ClusterImage, winners: Mapping[Key, Winner]) -> Decision[int]:
    """Elect the `winners` of unclean recovery as leaders. The result is the number elected.

    A partition is skipped if it has changed since its winner was chosen. If the winner's log is empty and
    some replicas were not asked for their log ends, the partition waits for all of them instead.
    """
    changes = PartitionChanges()
    placement = Placement(image)
    count = 0
    for key, winner in winners.items():
        partition = image.partition(*key)
        if (
            partition is not None
            and partition.partition_epoch == winner.partition_epoch
            and is_usable(image, partition, winner.broker_id)
        ):
            if winner.is_empty and not set(partition.replicas) <= set(partition.last_members):
                changes.add(Change(partition, LeaderAndIsr((), (), 0, partition.replicas)))
                continue
            leader_and_isr = unclean_election(partition, winner.broker_id)
            record_unclean_leader(
                partition, with_directories(image, partition, placement), leader_and_isr, changes
            )
            count += 1
    draft = Draft(image)
    draft.write(*changes.records())
    return draft.decide(count)


def _winner(image: ClusterImage, partition: PartitionImage, waiting: _Waiting) -> int:
    """Return the broker whose replica has the longest log among the partition's last ISR and ELR members.

    Returns 0 if any of those members has yet to report its log end offset, or if the broker with the longest
    log is not live.
    """
    if partition.partition_epoch != waiting.partition_epoch:
        return 0
    asked = [each for each in partition.last_members if has_directory(image, partition, each)]
    reach: dict[int, LogReach] = {}
    for member in asked:
        report = waiting.reports.get(member)
        if report is None or report.broker_epoch != image.brokers[member].broker_epoch:
            return 0
        reach[member] = report.reach
    most = max(asked, key=lambda each: reach[each], default=0)
    return most if most and is_usable(image, partition, most) else 0
