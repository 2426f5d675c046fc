"""Tracks a consumer's committed and in-flight offsets, and decides which partitions need a commit.

This module performs no I/O.
"""

from __future__ import annotations

from collections import defaultdict, deque

from streamkeep.topic_partition import TopicPartition


class CommitProgress:
    """Tracks the committed offset and the commits in flight for each partition. A partition's commits
    complete in the order in which they were sent.
    """

    def __init__(self) -> None:
        self._committed: dict[TopicPartition, int] = {}
        self._sent: defaultdict[TopicPartition, deque[int]] = defaultdict(deque)
        """Each partition's offsets whose commits are in flight, oldest first."""
        self._requested: dict[TopicPartition, int] = {}
        """The last offset that was sent, whether or not it was committed."""

    def begin(self, topic_partition: TopicPartition, committed: int | None) -> None:
        """Start tracking a partition from its committed offset, if it has one."""
        self._committed.pop(topic_partition, None)
        self._requested.pop(topic_partition, None)
        if committed is not None:
            self._committed[topic_partition] = self._requested[topic_partition] = committed

    def send(self, topic_partition: TopicPartition, offset: int) -> None:
        """Record that a commit of this offset is in flight."""
        self._sent[topic_partition].append(offset)
        self._requested[topic_partition] = offset

    def answered(self, topic_partition: TopicPartition, *, is_committed: bool) -> None:
        """Record the outcome of the partition's oldest commit in flight."""
        offset = self._sent[topic_partition].popleft()
        if is_committed:
            self._committed[topic_partition] = offset

    def has_offset(self, topic_partition: TopicPartition) -> bool:
        """Whether an offset is committed or in flight."""
        return topic_partition in self._committed or bool(self._sent[topic_partition])

    def processed(self, topic_partition: TopicPartition, *, done: int, delivered: int) -> int:
        """Return the offset to commit after the application has failed while processing records.

        Normally that is `done`, the offset after the last fully processed record. If the application has
        already asked to commit an offset between `done` and its current position (`delivered`), that offset
        is returned, so that the commit does not move backwards.
        """
        requested = self._requested.get(topic_partition, done)
        return requested if done <= requested <= delivered else done

    def is_due(self, topic_partition: TopicPartition, delivered: int) -> bool:
        """Return whether `commit()` must send the consumer's position (`delivered`) for this partition. It
        need not if that offset is already committed and no other commit is in flight.
        """
        return bool(self._sent[topic_partition]) or self._committed.get(topic_partition) != delivered

    def is_due_in_background(self, topic_partition: TopicPartition, *, done: int, delivered: int) -> bool:
        """Return whether an automatic commit is needed for this partition.

        `done` is the offset after the last processed record, and `delivered` is the consumer's position. No
        commit is needed if the last offset committed or sent lies between the two, because it already covers
        every processed record.
        """
        sent = self._sent[topic_partition]
        last = sent[-1] if sent else self._committed.get(topic_partition)
        return last is None or not done <= last <= delivered
