"""Derives one partition's mirroring state from its topic's metadata (the MirrorRecord). Pure."""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

from streamkeep_broker.log.leader_epochs import EpochEnd
from streamkeep_common.image import TopicImage
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_proto.v1.metadata_pb2 import TOPIC_FROZEN, MirrorCut, MirrorPromotion, MirrorRecord


class PartitionMirror(NamedTuple):
    """One partition's mirroring state, taken from its topic's metadata (`record`).

    `cuts` are the truncations that were ordered for the partition, oldest first. `promotion` tells where the
    partition last changed from a mirror to a writable partition.
    """

    record: MirrorRecord
    cuts: list[MirrorCut]
    promotion: MirrorPromotion | None
    skipped_offsets: range
    """The offsets between the records that the latest failover kept and those written after it."""

    @property
    def is_mirror(self) -> bool:
        """Whether the partition is a copy from another cluster, which only a mirror link or a failover may
        write.
        """
        return self.record.state in MIRROR_STATES

    @property
    def is_frozen(self) -> bool:
        return self.record.state == TOPIC_FROZEN


class MirrorIndex:
    """Looks up the mirroring state of partitions in their topics' metadata.

    The last topic's state is cached by partition, because a metadata change visits a topic's partitions one
    after another. Each lookup would otherwise scan the entries of all partitions.
    """

    def __init__(self) -> None:
        self._record: MirrorRecord | None = None
        self._cuts: defaultdict[int, list[MirrorCut]] = defaultdict(list)
        self._promotions: dict[int, MirrorPromotion] = {}
        self._branches: dict[int, int] = {}

    def find(self, topic: TopicImage, partition: int) -> PartitionMirror | None:
        """Return the partition's mirroring state, or None if its topic has never been a mirror or
        read-only.
        """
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
    """Return the offset at which a former mirror's copied records end and locally produced ones begin.

    `copied` is the log's end offset for the last leader epoch before the mirror became writable (its
    promotion). If retention has removed all epochs that old, the offset in `promotion` is used instead,
    capped at `copied.end_offset`.
    """
    return copied.end_offset if copied.epoch else min(promotion.offset, copied.end_offset)
