"""What a topic's mirror record means for one of its partitions. Pure."""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

from streamkeep_broker.log.leader_epochs import EpochEnd
from streamkeep_common.image import TopicImage
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_proto.v1.metadata_pb2 import TOPIC_FROZEN, MirrorCut, MirrorPromotion, MirrorRecord


class PartitionMirror(NamedTuple):
    """A topic's mirror record, with the cuts (oldest first) and the latest promotion of one partition."""

    record: MirrorRecord
    cuts: list[MirrorCut]
    promotion: MirrorPromotion | None
    skipped_offsets: range
    """The offsets between the records that the latest failover kept and those written after it."""

    @property
    def is_mirror(self) -> bool:
        """Whether the partition is written through MirrorAppend, by a link or by a failover."""
        return self.record.state in MIRROR_STATES

    @property
    def is_frozen(self) -> bool:
        return self.record.state == TOPIC_FROZEN


class MirrorIndex:
    """Looks up the mirror state of partitions.

    It remembers the last topic that it indexed, because a metadata change visits a topic's partitions one
    after another, and each lookup would otherwise scan the cuts and promotions of all partitions.
    """

    def __init__(self) -> None:
        self._record: MirrorRecord | None = None
        self._cuts: defaultdict[int, list[MirrorCut]] = defaultdict(list)
        self._promotions: dict[int, MirrorPromotion] = {}
        self._branches: dict[int, int] = {}

    def find(self, topic: TopicImage, partition: int) -> PartitionMirror | None:
        """Return the partition's mirror state, or None if its topic has never been mirrored or frozen."""
        record = topic.mirror
        if record is None:
            return None
        if record is not self._record:
            self._record, self._cuts = record, defaultdict(list)
            self._promotions = {each.partition: each for each in record.promotions}
            self._branches = {each.partition: each.offset for each in record.branches}
            for cut in record.cuts:
                self._cuts[cut.partition].append(cut)
        promotion = self._promotions.get(partition)
        end = 0 if promotion is None else promotion.offset
        skipped = range(self._branches.get(partition, end), end)
        return PartitionMirror(record, self._cuts[partition], promotion, skipped)


def first_local_offset(promotion: MirrorPromotion, copied: EpochEnd) -> int:
    """Return the offset from which a promoted log holds the batches of this cluster's own producers.

    `copied` is the log's answer for the last leader epoch before the promotion. It is exact as long as the
    log knows such an epoch. Once retention has removed them all, only the offset in the metadata remains.
    """
    return copied.end_offset if copied.epoch else min(promotion.offset, copied.end_offset)
