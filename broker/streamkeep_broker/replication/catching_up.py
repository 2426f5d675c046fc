"""Tracks which of this broker's replicas have not yet been in the ISR since the broker started.

A rolling restart must not move on to the next broker until all of them have caught up. A replica that falls
out of sync later does not block the restart; it shows up in the metrics instead. A broker that is set aside
is kept out of most ISRs, so there it only has to catch up with the leader.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep_common.image import ClusterImage, ImageDelta, PartitionImage
from streamkeep_common.image.set_aside import is_spared


class CatchingUp:
    """Tracks which of this broker's replicas have not yet rejoined the ISR since the broker started."""

    def __init__(self, broker_id: int) -> None:
        self._broker_id = broker_id
        self._missing: set[tuple[bytes, int]] | None = None

    @property
    def is_over(self) -> bool:
        """Whether the broker has caught up after starting: all of its replicas have rejoined the ISR.

        Replicas that were added or removed since the start do not count.
        """
        return self._missing is not None and not self._missing

    def begin(self, image: ClusterImage) -> None:
        """Start tracking this broker's out-of-sync replicas.

        `image` is the first cluster metadata that includes the broker's new registration.
        """
        self._missing = set()
        for topic in image.topics_of(self._broker_id):
            self._missing.update(_keys(each for each in topic.partitions if self._is_missing(each)))

    def image_changed(self, delta: ImageDelta) -> None:
        """Stop tracking the replicas that have caught up or been removed."""
        if not self._missing:
            return
        for topic in delta.removed_topics:
            self._missing.difference_update(_keys(topic.partitions))
        self._missing.difference_update(
            _keys(each for each in delta.changed_partitions if not self._is_missing(each))
        )

    def excuse(self, image: ClusterImage, caught_up: Iterable[tuple[tuple[bytes, int], int]]) -> None:
        """Stop tracking the replicas that have caught up, and that their ISRs do not need.

        `caught_up` has the topic id and number of each such partition, with its min_insync_replicas.
        """
        own = image.brokers.get(self._broker_id)
        if not self._missing or own is None or own.set_aside is None:
            return
        for key, minimum in caught_up:
            if key in self._missing and (partition := image.partition(*key)) is not None:
                required = partition.required_isr(minimum)
                if is_spared(
                    image.brokers, partition, self._broker_id, in_sync=partition.isr, required=required
                ):
                    self._missing.remove(key)

    def _is_missing(self, partition: PartitionImage) -> bool:
        """Return whether this broker's replica of the partition should be in the ISR but is not.

        A replica that a reassignment is still adding is not expected to be in the ISR.
        """
        is_expected_in_sync = (
            self._broker_id in partition.replicas and self._broker_id not in partition.adding_replicas
        )
        return is_expected_in_sync and self._broker_id not in partition.isr


def _keys(partitions: Iterable[PartitionImage]) -> set[tuple[bytes, int]]:
    return {(each.topic_id, each.partition) for each in partitions}
