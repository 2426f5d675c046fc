"""Follows rack violations and unevenness for the metrics, and surveys again only after placement changes."""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from streamkeep_common.balance import Replicas, survey
from streamkeep_common.image import ClusterImage, TopicImage


class BalanceCounts(NamedTuple):
    """The number of partitions with a rack violation, and whether the brokers' counts are uneven."""

    rack_violations: int = 0
    is_uneven: bool = False


class BalanceCounter:
    """Keeps `BalanceCounts` up to date as the cluster metadata changes."""

    def __init__(self) -> None:
        self._image = ClusterImage()
        self._partitions: Counter[Replicas] = Counter()
        self._counts = BalanceCounts()

    def of(self, image: ClusterImage) -> BalanceCounts:
        before, self._image = self._image, image
        if image is not before and (self._follow(before, image) or _racks(before) != _racks(image)):
            found = survey(image.brokers.values(), self._partitions)
            violations = sum(self._partitions[each] for each in found.rack_violations)
            self._counts = BalanceCounts(violations, bool(found.replicas or found.leaders))
        return self._counts

    def _follow(self, before: ClusterImage, image: ClusterImage) -> bool:
        """Recount the topics that have changed, and return whether the replicas of any have."""
        changed: list[tuple[TopicImage | None, TopicImage | None]]
        changed = [(known, topic) for _, topic, known in image.topics.unshared(before.topics)]
        changed += [(gone, None) for _, gone, kept in before.topics.unshared(image.topics) if kept is None]
        has_moved = False
        for old, new in ((_placement(old), _placement(new)) for old, new in changed):
            if old != new:
                has_moved = True
                self._partitions.subtract(old)
                self._partitions.update(new)
        if has_moved:
            self._partitions = +self._partitions
        return has_moved


def _placement(topic: TopicImage | None) -> list[Replicas]:
    return [] if topic is None else [each.target_replicas for each in topic.partitions]


def _racks(image: ClusterImage) -> list[tuple[int, str, bool, bool]]:
    return [(each.broker_id, each.rack, each.draining, each.fenced) for each in image.brokers.values()]
