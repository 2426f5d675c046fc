"""Derives one partition's mirroring state from its topic's metadata (the MirrorRecord).

This module performs no I/O.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

from streamkeep_broker.log.leader_epochs import EpochEnd
from streamkeep_common.image import TopicImage
from streamkeep_common.mirroring import MIRROR_STATES, skipped_offsets
from streamkeep_proto.v1.metadata_pb2 import TOPIC_FROZEN, MirrorCut, MirrorPromotion, MirrorRecord


class ReadOnly(NamedTuple):
    """What the leader of a read-only partition needs to know to answer produce requests.

    It rejects new batches, but still acknowledges a retry of a batch that it stored while it was writable.
    """

    record: MirrorRecord
    local_offsets: range
    """The offsets that this cluster's own producers wrote before the partition became read-only."""


class PartitionMirror(NamedTuple):
    """One partition's mirroring state, taken from its topic's metadata (`record`).

    `cuts` are the truncations that every replica must apply, for example because of a failover, oldest first.
    `promotion` tells where the partition last changed from a mirror to a writable partition.
    """

    record: MirrorRecord
    cuts: list[MirrorCut]
    promotion: MirrorPromotion | None
    skipped_offsets: range
    """The offsets that were left unused at the latest failover to this cluster.

    They lie between the last record that was kept from the source cluster and the first one written here.
    """
    demotion_epoch: int
    """The leader epoch in which this formerly writable partition became a mirror, or 0 if it never did."""

    @property
    def is_mirror(self) -> bool:
        """Whether the partition is a copy of one in another cluster, so that clients cannot produce to it."""
        return self.record.state in MIRROR_STATES

    @property
    def is_frozen(self) -> bool:
        return self.record.state == TOPIC_FROZEN

    def first_local_offset(self, epoch_end: Callable[[int], EpochEnd]) -> int:
        """Return the offset from which the log holds the batches of this cluster's own producers.

        That is where the partition last changed from a mirror to a writable partition. `epoch_end` looks up a
        leader epoch in the log, which gives the exact offset. If retention has removed all epochs from before
        the change, the offset that the cluster metadata recorded for the change is used.
        """
        if self.promotion is None:
            return 0
        copied = epoch_end(self.promotion.leader_epoch - 1)
        return copied.end_offset if copied.epoch else min(self.promotion.offset, copied.end_offset)

    def read_only(self, epoch_end: Callable[[int], EpochEnd], log_end_offset: int) -> ReadOnly | None:
        """Return the state that a leader needs to enforce a read-only topic, or None if it is writable."""
        # The state has the offsets that were produced before the topic became read-only. Retries of those
        # batches are still acknowledged.
        if self.is_frozen:
            return ReadOnly(self.record, range(log_end_offset))
        if not self.is_mirror:
            return None
        local = epoch_end(self.demotion_epoch - 1)
        end_offset = local.end_offset if local.epoch else 0
        return ReadOnly(self.record, range(self.first_local_offset(epoch_end), end_offset))


class MirrorIndex:
    """Looks up the mirroring state of partitions in their topics' metadata."""

    # A metadata change visits a topic's partitions one after another, so the most recently used topic is
    # indexed by partition. Each lookup would otherwise scan the entries of all partitions.

    def __init__(self) -> None:
        self._record: MirrorRecord | None = None
        self._partitions = 0
        self._cuts: defaultdict[int, list[MirrorCut]] = defaultdict(list)
        self._promotions: dict[int, MirrorPromotion] = {}
        self._skipped: dict[int, range] = {}

    def find(self, topic: TopicImage, partition: int) -> PartitionMirror | None:
        """Return the partition's mirroring state, or None if mirroring has never affected its topic."""
        record = topic.mirror
        if record is None:
            return None
        if record is not self._record or len(topic.partitions) != self._partitions:
            self._record, self._partitions, self._cuts = record, len(topic.partitions), defaultdict(list)
            self._skipped = skipped_offsets(record, self._partitions)
            self._promotions = {each.partition: each for each in record.promotions}
            for cut in record.cuts:
                self._cuts[cut.partition].append(cut)
        promotion, skipped = self._promotions.get(partition), self._skipped.get(partition, range(0))
        demotion_epoch = record.demotion_epochs[partition] if partition < len(record.demotion_epochs) else 0
        return PartitionMirror(record, self._cuts[partition], promotion, skipped, demotion_epoch)
