"""Recognizes the offsets that a group has committed in a mirror itself.

From feature level 11, brokers mark such offsets and ignore a link's attempt to move them back. Below it, the
link has to tell them from its own commits.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from streamkeep.groups.offsets import CommittedOffset
from streamkeep.mirror.progress.state import LinkState
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.groups_pb2 import PartitionOffset


class CopiedOffsets:
    """The offsets that a link has last given to each group, at first those of its stored restore points."""

    def __init__(self, state: LinkState, mirrors: Iterable[TopicInfo]) -> None:
        self._offsets: dict[tuple[str, bytes, int], tuple[int, int]] = {}
        """By group, topic id and partition: the partition's demotion epoch, and the offset."""
        for mirror in mirrors:
            stored = state.point_of(mirror)
            for group in () if stored is None else stored.point.groups:
                self.note(group.group, mirror, group.topics[0].partitions)

    def note(self, group: str, mirror: TopicInfo, offsets: Iterable[PartitionOffset]) -> None:
        """Remember that the link has given these offsets to a group."""
        for each in offsets:
            since = _demotion_epoch(mirror, each.partition)
            self._offsets[group, mirror.topic_id, each.partition] = since, each.offset

    def forget_others(self, groups: Collection[str], mirrors: Iterable[TopicInfo]) -> None:
        """Forget the offsets in these mirrors, except those of `groups`."""
        ids = {each.topic_id for each in mirrors}
        self._offsets = {
            key: it for key, it in self._offsets.items() if key[0] in groups or key[1] not in ids
        }

    def has_moved(self, group: str, mirror: TopicInfo, partition: int, found: CommittedOffset) -> bool | None:
        """Return whether the group has itself committed `found` since the topic became a mirror, or None if
        that is unknown.
        """
        since = _demotion_epoch(mirror, partition)
        if found.leader_epoch >= since:  # A link commits no leader epochs.
            return True
        copied_since, offset = self._offsets.get((group, mirror.topic_id, partition), (0, 0))
        return found.offset != offset if copied_since == since else None


def _demotion_epoch(mirror: TopicInfo, partition: int) -> int:
    """Return the partition's first leader epoch as a mirror."""
    epochs = mirror.mirror.demotion_epochs
    return epochs[partition] if partition < len(epochs) else 1
