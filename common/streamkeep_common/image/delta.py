"""The changes between two versions of the cluster metadata, for the components that react to them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import chain

from streamkeep_common.image.model import ClusterImage, PartitionImage, TopicImage
from streamkeep_proto.v1.metadata_pb2 import TierRecord


@dataclass(frozen=True, slots=True)
class ImageDelta:
    """The net changes from the metadata image `before` to the image `after`.

    `changed_partitions` holds the new state of each new or changed partition. A new topic appears only
    through its partitions in that list. `changed_settings` holds the ids of existing topics for which
    `has_other_rules` holds, and `changed_tiers` the new and changed pointers into the bucket.
    """

    before: ClusterImage
    after: ClusterImage
    removed_topics: tuple[TopicImage, ...] = ()
    changed_partitions: tuple[PartitionImage, ...] = ()
    changed_settings: tuple[bytes, ...] = ()
    changed_brokers: tuple[int, ...] = ()
    quorum_changed: bool = False
    changed_tiers: tuple[TierRecord, ...] = ()


def difference(before: ClusterImage, after: ClusterImage) -> ImageDelta:
    """Compute the changes between two metadata images by comparing them.

    This is needed when the metadata arrives as a snapshot rather than as individual records. The cost is
    proportional to the parts that the images do not share.
    """
    came_or_changed = list(after.topics.unshared(before.topics))
    broker_ids = sorted({**before.brokers, **after.brokers})
    return ImageDelta(
        before=before,
        after=after,
        removed_topics=tuple(
            topic for _, topic, kept in before.topics.unshared(after.topics) if kept is None
        ),
        changed_partitions=tuple(
            partition for _, topic, known in came_or_changed for partition in _changed(known, topic)
        ),
        changed_settings=tuple(
            key
            for key, topic, known in came_or_changed
            if known is not None and has_other_rules(known, topic)
        ),
        changed_brokers=tuple(key for key in broker_ids if before.brokers.get(key) != after.brokers.get(key)),
        quorum_changed=before.quorum != after.quorum,
        changed_tiers=tuple(
            pointer
            for _, topic, known in came_or_changed
            for number, pointer in topic.tiers.items()
            if known is None or known.tiers.get(number) != pointer
        ),
    )


def has_other_rules(before: TopicImage, after: TopicImage) -> bool:
    """Return whether a topic's settings or its hold on deletion have changed, or it has been closed."""
    return (
        before.settings != after.settings
        or before.hold != after.hold
        or before.closed_at_ms != after.closed_at_ms
    )


def _changed(before: TopicImage | None, after: TopicImage) -> Iterable[PartitionImage]:
    if before is None:
        return after.partitions
    kept = len(before.partitions)
    return chain(
        (new for old, new in zip(before.partitions, after.partitions, strict=False) if old != new),
        after.partitions[kept:],
    )
