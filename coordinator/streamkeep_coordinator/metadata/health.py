"""Counts unhealthy partitions incrementally, by recounting only the topics that have changed.

A full count of 200,000 partitions takes about 100 ms, and metrics are scraped every few seconds.
"""

from __future__ import annotations

from typing import NamedTuple

from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_coordinator.metadata.topic_settings import min_insync_replicas


class Health(NamedTuple):
    """The numbers of partitions that are under-replicated, below min ISR, or being reassigned."""

    under_replicated: int = 0
    """Partitions with an out-of-sync replica, ignoring replicas that a reassignment is adding."""
    under_min_isr: int = 0
    """Partitions with too few in-sync replicas to acknowledge writes."""
    reassigning: int = 0
    held: int = 0
    """Partitions whose topic has a hold on deletion."""


class HealthCounter:
    """Keeps the counts of unhealthy partitions up to date as the cluster metadata changes."""

    def __init__(self) -> None:
        self._image = ClusterImage()
        self._health = Health()

    def of(self, image: ClusterImage) -> Health:
        """Return the counts of unhealthy partitions in `image`, recounting only the changed topics."""
        topics, before = image.topics, self._image.topics
        if image is not self._image:
            for _, topic, known in topics.unshared(before):
                self._add(topic, 1)
                if known is not None:
                    self._add(known, -1)
            for _, gone, kept in before.unshared(topics):
                if kept is None:
                    self._add(gone, -1)
            self._image = image
        return self._health

    def _add(self, topic: TopicImage, sign: int) -> None:
        counted = health_of(topic)
        self._health = Health(
            *(total + sign * number for total, number in zip(self._health, counted, strict=True))
        )


def health_of(topic: TopicImage) -> Health:
    """Return the counts of unhealthy partitions in one topic."""
    minimum = min_insync_replicas(topic)
    partitions = topic.partitions
    return Health(
        under_replicated=sum(
            len(each.isr) < len(each.replicas) - len(each.adding_replicas) for each in partitions
        ),
        under_min_isr=sum(len(each.isr) < each.required_isr(minimum) for each in partitions),
        reassigning=sum(bool(each.adding_replicas or each.removing_replicas) for each in partitions),
        held=0 if topic.hold is None else len(partitions),
    )
