"""Keeps the partition and replica counts in the cluster metadata up to date.

Partitions are counted per leader. Replicas are counted per broker, per log directory, and per broker and
topic. For speed, a topic is recounted once per edit, however many of its partitions changed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping, Sequence
from itertools import chain
from typing import Generic, TypeVar

from streamkeep_common.image.model import ClusterImage, PartitionImage
from streamkeep_common.image.persistent_map import MapEdit, PersistentMap

K = TypeVar("K", bound=Hashable)

HOSTED_SHARDS = 16
"""The initial number of shards in the map of the topics that one broker hosts.

Every broker has such a map and every shard costs memory, so the number is small.
"""


class CountEdit(Generic[K]):
    """A copy-on-write view of a mapping of counts. A count that reaches zero is dropped."""

    __slots__ = ("_base", "_counts")

    def __init__(self, base: Mapping[K, int]) -> None:
        self._base = base
        self._counts: dict[K, int] | None = None

    def add(self, key: K, count: int) -> None:
        if self._counts is None:
            self._counts = dict(self._base)
        changed = self._counts.get(key, 0) + count
        assert changed >= 0, f"{key!r} counted below zero"
        if changed:
            self._counts[key] = changed
        else:
            self._counts.pop(key, None)

    def freeze(self) -> Mapping[K, int]:
        return self._base if self._counts is None else self._counts


class PartitionCounts:
    """Updates the leader and replica counts of a metadata image while it is edited."""

    def __init__(self, image: ClusterImage) -> None:
        self.leaders = CountEdit(image.leader_counts)
        self.replicas = CountEdit(image.replica_counts)
        self.directories = CountEdit(image.directory_counts)
        self._hosted = image.hosted
        self._hosted_edits: dict[int, MapEdit[bytes, int]] = {}
        self._successors = image.successors
        self._successor_edits: dict[int, CountEdit[int]] = {}

    def add(self, partitions: Sequence[PartitionImage]) -> None:
        """Add the new partitions of one topic to the leader and replica counts."""
        self._count(partitions, 1)

    def remove(self, partitions: Sequence[PartitionImage]) -> None:
        """Subtract the partitions of a deleted topic from the leader and replica counts."""
        self._count(partitions, -1)

    def change(self, leaders: Iterable[tuple[int, int]]) -> None:
        """Update the brokers' leader counts, given (old leader, new leader) for each changed partition."""
        for (before, after), count in Counter(leaders).items():
            if before != after:
                self.leaders.add(before, -count)
                self.leaders.add(after, count)

    def move(self, before: Sequence[PartitionImage], after: Sequence[PartitionImage]) -> None:
        """Update the replica counts for partitions of one topic whose replicas or log directories changed.

        Leader counts are updated separately, by `change`.
        """
        self._count_replicas(before, -1)
        self._count_replicas(after, 1)

    def hosted(self) -> Mapping[int, PersistentMap[bytes, int]]:
        """Return each broker's replica count per topic id, omitting brokers without replicas."""
        if not self._hosted_edits:
            return self._hosted
        frozen = {broker_id: edit.freeze() for broker_id, edit in self._hosted_edits.items()}
        return {broker_id: topics for broker_id, topics in {**self._hosted, **frozen}.items() if topics}

    def successors(self) -> Mapping[int, Mapping[int, int]]:
        """Return the number of partitions by their first replica, and then by their second."""
        if not self._successor_edits:
            return self._successors
        frozen = {leader: edit.freeze() for leader, edit in self._successor_edits.items()}
        return {leader: counts for leader, counts in {**self._successors, **frozen}.items() if counts}

    def _count(self, partitions: Sequence[PartitionImage], sign: int) -> None:
        for leader, count in Counter(each.leader for each in partitions).items():
            self.leaders.add(leader, sign * count)
        self._count_replicas(partitions, sign)

    def _count_replicas(self, partitions: Sequence[PartitionImage], sign: int) -> None:
        if not partitions:
            return
        topic_id = partitions[0].topic_id
        for directory_id, count in Counter(
            chain.from_iterable(each.directory_ids for each in partitions)
        ).items():
            self.directories.add(directory_id, sign * count)
        for broker_id, count in Counter(chain.from_iterable(each.replicas for each in partitions)).items():
            self.replicas.add(broker_id, sign * count)
            self._host(broker_id, topic_id, sign * count)
        pairs = Counter(each.replicas[:2] for each in partitions if len(each.replicas) > 1)
        for (leader, successor), count in pairs.items():
            if leader not in self._successor_edits:
                self._successor_edits[leader] = CountEdit(self._successors.get(leader, {}))
            self._successor_edits[leader].add(successor, sign * count)

    def _host(self, broker_id: int, topic_id: bytes, count: int) -> None:
        edit = self._hosted_edits.get(broker_id)
        if edit is None:
            base = self._hosted.get(broker_id)
            edit = (PersistentMap(HOSTED_SHARDS) if base is None else base).edit()
            self._hosted_edits[broker_id] = edit
        count += edit.get(topic_id, 0)
        assert count >= 0, f"broker {broker_id} has {count} replicas of {topic_id.hex()}"
        if count:
            edit.set(topic_id, count)
        else:
            edit.remove(topic_id)
