"""Names the state of a partition's tier, which `tier_state` derives from the metadata alone.

    state       the partition                                           lasts until
    NO_BUCKET   was tiered, but the recovered metadata has no bucket    `tier enable`
    UNDECIDED   is from before a recovery, whose bucket is left alone   `tier adopt` or `ignore`
    SETTLING    may have an outdated pointer, or have lost it           its leader has looked in the bucket
    POSTPONED   has no pointer, and the bucket is left alone            `tier adopt` or `ignore`
    LOCAL       has no pointer, so its log decides where it starts      its leader commits an empty one
    MOVING      has a pointer into a folder that the cluster has left   its leader has copied the objects
    ACTIVE      is uploaded, released, checked and swept                a recovery, or `tier enable --lost`

The first three are *unsettled*: the bucket may yet replace the end of the log, so nothing is written or
deleted. Within a cluster epoch, a partition that has left SETTLING with a pointer never returns to them:

    NO_BUCKET ──┬──► SETTLING ──┬──► MOVING ◄──┐
    UNDECIDED ──┘               │              ▼
    POSTPONED ─────► LOCAL ─────┴─────────► ACTIVE

This module performs no I/O.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.tier.recovery import is_held, may_have_lost_pointers
from streamkeep_proto.v1.metadata_pb2 import TierRecord


class TierState(Enum):
    """What a partition may do with its bucket."""

    NO_BUCKET = "no bucket"
    UNDECIDED = "undecided"
    SETTLING = "settling"
    POSTPONED = "postponed"
    LOCAL = "local"
    MOVING = "moving"
    ACTIVE = "active"


UNSETTLED: Final = (TierState.NO_BUCKET, TierState.UNDECIDED, TierState.SETTLING)
ONLY_ON_DISK: Final = (TierState.POSTPONED, TierState.LOCAL)
SETTLED: Final = (TierState.MOVING, TierState.ACTIVE)
"""The states with a pointer that can be trusted. Each state is in exactly one of these three groups."""


def tier_state(image: ClusterImage, topic: TopicImage, partition: int, *, was_tiered: bool) -> TierState:
    """`was_tiered` says whether the topic has `tier=on`, or the replica's log has a note of a bucket."""
    pointer, store = topic.tiers.get(partition), image.tier_store
    if pointer is not None and pointer.cluster_epoch >= image.cluster_epoch:
        has_left = store is not None and bool(pointer.manifest) and pointer.folder != store.folder
        return TierState.MOVING if has_left else TierState.ACTIVE
    if pointer is None and not (was_tiered and may_have_lost_pointers(image, topic)):
        return TierState.POSTPONED if is_held(store) else TierState.LOCAL
    if store is None:
        return TierState.NO_BUCKET
    return TierState.UNDECIDED if is_held(store) else TierState.SETTLING


def follows_log_start(pointer: TierRecord) -> bool:
    """Return whether only a deletion can have raised a log's start above this pointer's end."""
    return pointer.start_offset == pointer.end_offset and not pointer.has_exact_start
