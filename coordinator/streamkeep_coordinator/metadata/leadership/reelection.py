"""Reruns leader election for all partitions that a change may affect.

A failed broker can have 200,000 replicas, so this must be fast. Partitions with the same replicas, ISR and
settings share one election result. All changes to one topic are written as a single metadata record.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import cached_property
from typing import NamedTuple

from streamkeep_common.image import ClusterImage, LeaderAndIsr, PartitionImage, TopicImage
from streamkeep_coordinator.metadata.elections import NO_BROKERS, elect
from streamkeep_coordinator.metadata.limits import MAX_PLACEMENTS_PER_ENTRY
from streamkeep_coordinator.metadata.members import has_directory
from streamkeep_coordinator.metadata.partition_changes import Change, PartitionChanges
from streamkeep_coordinator.metadata.placement.placement import Placement
from streamkeep_coordinator.metadata.placement.relocation import record_unclean_leader, with_directories
from streamkeep_coordinator.metadata.topic_settings import (
    is_flushed,
    is_unclean_allowed,
    min_insync_replicas,
)
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord


def reelect_partitions_of(
    image: ClusterImage,
    broker_id: int,
    *,
    leaving: Collection[int] = NO_BROKERS,
    rebooted: bool = False,
    topic_ids: Iterable[bytes] | None = None,
    only_led: bool = False,
) -> list[MetadataRecord]:
    """Return the records that update the leaders and ISRs of a broker's partitions after its state changes.

    `rebooted` means that the broker may have lost unflushed data. `topic_ids` limits the update to those
    topics. `only_led` skips any change that would leave a partition without a leader.
    """
    settling = _Reelection(image, leaving, rebooted=broker_id if rebooted else 0, only_led=only_led)
    topics = image.topics_of(broker_id)
    if topic_ids is not None:
        topics = (image.topics[each] for each in topic_ids if each in image.topics)
    for topic in topics:
        settling.settle(topic, [each for each in topic.partitions if broker_id in each.replicas])
    return settling.changes.records()


def reelect_topic(image: ClusterImage, topic: TopicImage) -> list[MetadataRecord]:
    """Return the records that update the leaders and ISRs of a topic's partitions."""
    settling = _Reelection(image, NO_BROKERS, rebooted=0)
    settling.settle(topic, topic.partitions)
    return settling.changes.records()


class _Election(NamedTuple):
    """The result of a leader election, shared by all partitions in the same state.

    If `relocates` is set, replicas whose log directory is lost are also assigned new directories, because
    they now have a leader to copy from.
    """

    leader_and_isr: LeaderAndIsr
    relocates: bool


class _Reelection:
    """Re-elects the leaders of many partitions against the same metadata, and collects the changes."""

    def __init__(
        self, image: ClusterImage, leaving: Collection[int], *, rebooted: int, only_led: bool = False
    ) -> None:
        self.changes = PartitionChanges()
        self._image = image
        self._leaving = leaving
        self._rebooted = rebooted
        self._only_led = only_led
        self._elected: dict[tuple[object, ...], _Election | None] = {}

    def settle(self, topic: TopicImage, partitions: Iterable[PartitionImage]) -> None:
        rules = (
            min_insync_replicas(topic),
            is_unclean_allowed(topic),
            0 if is_flushed(topic) else self._rebooted,
        )
        for partition in partitions:
            election = self._change(partition, rules)
            if election is None or (self._only_led and not election.leader_and_isr.leader):
                continue
            if election.relocates:
                self._record_unclean_leader(partition, election.leader_and_isr)
            else:
                self.changes.add(Change(partition, election.leader_and_isr))

    def _change(self, partition: PartitionImage, rules: tuple[int, bool, int]) -> _Election | None:
        """Return the partition's new leader and ISR, or None if they stay the same.

        `rules` holds the min ISR, whether unclean elections are allowed, and the id of a broker that may have
        lost unflushed data (or 0). The result is cached for other partitions in the same state.
        """
        before = partition.leader_and_isr
        move = partition.adding_replicas, partition.removing_replicas
        alike = (rules, partition.replicas, partition.directory_ids, move, before)
        try:
            return self._elected[alike]
        except KeyError:
            minimum, unclean, rebooted = rules
            leader_and_isr = elect(
                self._image,
                partition,
                min_insync_replicas=minimum,
                unclean=unclean,
                leaving=self._leaving,
                rebooted=rebooted,
            )
            election = (
                None
                if leader_and_isr == before
                else _Election(leader_and_isr, self._relocates(partition, leader_and_isr))
            )
            self._elected[alike] = election
            return election

    def _relocates(self, partition: PartitionImage, leader_and_isr: LeaderAndIsr) -> bool:
        known = partition.isr + partition.elr
        is_begun = leader_and_isr.leader and (not partition.leader or leader_and_isr.leader not in known)
        return bool(is_begun) and not all(
            has_directory(self._image, partition, each) for each in partition.replicas
        )

    def _record_unclean_leader(self, partition: PartitionImage, leader_and_isr: LeaderAndIsr) -> None:
        """Record an election's result, and give new log directories to the replicas that have lost theirs.

        This is used when a leaderless partition gets a leader, and after an unclean election. One metadata
        log entry holds a limited number of directory changes. The remaining replicas get a directory the next
        time that their broker opens a session.
        """
        placed = partition
        if self.changes.placements < MAX_PLACEMENTS_PER_ENTRY:
            placed = with_directories(self._image, partition, self._placement)
        record_unclean_leader(partition, placed, leader_and_isr, self.changes)

    @cached_property
    def _placement(self) -> Placement:
        return Placement(self._image)
