"""Sums up how far the groups of a host have read some partitions, for retention. This module performs no I/O.

A group is a reader of each topic in which it has an offset, or to which a member subscribes, or its last
member did. Queues, the queues of share groups, sinks and Streams applications are all groups.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping

from streamkeep_broker.groups.group import Group, GroupKind, Offset, Partition
from streamkeep_broker.groups.offsets import subscribed_topics
from streamkeep_broker.groups.topics import Topics
from streamkeep_common.share_groups import owning_group
from streamkeep_common.topics import LINK_PREFIX, PROVISIONAL_METADATA
from streamkeep_proto.v1.groups_pb2 import ListReadersRequest, ReaderPosition

Asked = Mapping[bytes, tuple[frozenset[int], frozenset[str]]]
"""Partition numbers and the names in `retain_for`, by topic id."""


def asked_by(request: ListReadersRequest) -> Asked:
    return {each.topic_id: (frozenset(each.partitions), frozenset(each.named)) for each in request.topics}


class ReaderPositions:
    """Collects the positions in the `asked` partitions: a few for each, however many groups read it."""

    def __init__(self, asked: Asked, topics: Topics) -> None:
        self._topics = topics
        self._asked = asked
        self._named: list[ReaderPosition] = []
        self._extremes: dict[tuple[bytes, int, int], tuple[int, int]] = {}
        """The lowest and the highest offset, by topic id, partition and leader epoch."""
        self._committed_by_all: dict[bytes, frozenset[int]] = {}
        """For each topic that has readers, the partitions in which all of them have an offset."""

    def add(self, group: Group, offsets: Mapping[Partition, Offset]) -> None:
        """Take in one group. `offsets` includes a queue's position in its dead letters."""
        # A link's group only holds its checkpoints, and a share group reads through its queues.
        if group.name.startswith(LINK_PREFIX) or group.kind is GroupKind.SHARE:
            return
        name = owning_group(group.name, group.queue)
        committed = defaultdict[bytes, list[int]](list)
        for (topic_id, number), commit in offsets.items():
            if topic_id in self._asked:
                committed[topic_id].append(number)
                self._add_commit(name, topic_id, number, commit)
        read = {*committed, *subscribed_topics(group, self._topics), *group.record.uncommitted_topic_ids}
        for topic_id in read & self._asked.keys():
            so_far = self._committed_by_all.get(topic_id, self._asked[topic_id][0])
            self._committed_by_all[topic_id] = so_far.intersection(committed[topic_id])

    def _add_commit(self, name: str, topic_id: bytes, number: int, commit: Offset) -> None:
        numbers, named = self._asked[topic_id]
        if number not in numbers:
            return
        # A provisional offset may yet give way to an earlier start.
        offset = 0 if commit.metadata == PROVISIONAL_METADATA else commit.offset
        key = topic_id, number, commit.leader_epoch
        lowest, highest = self._extremes.get(key, (offset, offset))
        self._extremes[key] = min(lowest, offset), max(highest, offset)
        if name in named:
            self._named.append(_position(*key, offset, name))

    def __iter__(self) -> Iterator[ReaderPosition]:
        yield from self._named
        # The highest offset matters if it is beyond the log's end, which only a replica can tell.
        for key, extremes in self._extremes.items():
            yield from (_position(*key, offset) for offset in dict.fromkeys(extremes))
        for topic_id, covered in sorted(self._committed_by_all.items()):
            yield from (_position(topic_id, each, 0, 0) for each in self._asked[topic_id][0] - covered)


def _position(topic_id: bytes, number: int, leader_epoch: int, offset: int, name: str = "") -> ReaderPosition:
    return ReaderPosition(
        topic_id=topic_id, partition=number, name=name, offset=offset, leader_epoch=leader_epoch
    )
