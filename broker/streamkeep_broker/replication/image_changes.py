"""Works out which of a broker's replicas a metadata change affects.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from streamkeep_common.image import ImageDelta, PartitionImage, TopicImage


def affected_replicas(
    delta: ImageDelta, hosted: Iterable[tuple[bytes, int]], *, broker_id: int
) -> Iterable[PartitionImage]:
    """Return the metadata of each partition on this broker whose replica is affected by a metadata change.

    A replica is affected if its partition changed, or if another broker with a replica of that partition
    changed its epoch, fencing, address or rack. All replicas are affected if this broker was fenced or
    unfenced. `hosted` lists the replicas that this broker already hosts, by topic id and partition number.
    """
    changed_brokers = frozenset(delta.changed_brokers)
    if not _is_fence_changed(delta, broker_id):
        changed_brokers -= {broker_id}
    found = {}
    for key in hosted if changed_brokers else ():
        image = delta.after.partition(*key)
        if image is not None and not changed_brokers.isdisjoint(image.replicas):
            found[key] = image
    found.update(((image.topic_id, image.partition), image) for image in delta.changed_partitions)
    return [image for image in found.values() if broker_id in image.replicas]


def removed(delta: ImageDelta) -> Iterator[tuple[TopicImage, PartitionImage]]:
    """Yield each partition of the topics that a metadata change deletes, together with its topic."""
    for topic in delta.removed_topics:
        for image in topic.partitions:
            yield topic, image


def moved_away(delta: ImageDelta, broker_id: int) -> Iterator[PartitionImage]:
    """Yield the partitions that a metadata change modifies and that have no replica on this broker
    afterwards.
    """
    return (image for image in delta.changed_partitions if broker_id not in image.replicas)


def has_new_directory(delta: ImageDelta, image: PartitionImage, broker_id: int) -> bool:
    """Return whether the change assigned the replica to a different log directory on this broker."""
    before = delta.before.partition(image.topic_id, image.partition)
    known = None if before is None else before.directory_of(broker_id)
    return known is not None and known != image.directory_of(broker_id)


def topic_of(delta: ImageDelta, image: PartitionImage) -> str:
    """Return the name of the partition's topic, even if the change deleted it."""
    return (delta.after.topics.get(image.topic_id) or delta.before.topics[image.topic_id]).name


def _is_fence_changed(delta: ImageDelta, broker_id: int) -> bool:
    return delta.before.is_live(broker_id) != delta.after.is_live(broker_id)
