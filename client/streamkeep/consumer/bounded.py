"""Reading up to given offsets: partitions that have reached theirs are held back."""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.consumer.transactional import TransactionalConsumer
from streamkeep.topic_partition import TopicPartition


class BoundedConsumer(TransactionalConsumer):
    """See `Consumer`."""

    def _hold_reached(self, ends: Mapping[TopicPartition, int]) -> set[TopicPartition]:
        """Hand out only what lies before these ends. Returns the partitions with something left there."""
        fetcher = self._running()
        for topic_partition, reader in fetcher.readers.items():
            reader.held = topic_partition not in ends or reader.position >= ends[topic_partition]
            fetcher.offer(reader)
        if self._group is not None:  # which partitions those are is not the program's choice
            ends = {each: end for each, end in ends.items() if each in fetcher.readers}
        return {each for each in ends if not self._reader(each).held}

    def _hold_if_reached(
        self, topic_partition: TopicPartition, ends: Mapping[TopicPartition, int], left: set[TopicPartition]
    ) -> None:
        """As `_hold_reached` after reading of one: a look at all of them for each batch takes too long."""
        reader = self._running().readers.get(topic_partition)
        if reader is None or reader.position >= ends[topic_partition]:
            left.discard(topic_partition)
            if reader is not None:
                reader.held = True

    def _up_to(self, end: int, batch: ConsumedBatch) -> ConsumedBatch:
        """The records before an end; the others are put back."""
        if batch.next_offset <= end:
            return batch
        wanted, rest = batch.split(end)
        self._put_back(rest)
        return wanted
