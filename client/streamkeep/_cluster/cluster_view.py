"""The client's view of the cluster: partition leaders and broker addresses.

Responses from different coordinators may be stale or arrive out of order. A partition's state is therefore
never replaced by one with a lower (leader epoch, partition epoch), nor a topic's id by a response from
earlier in the metadata log. The exception is a forced recovery of the coordinator quorum, which raises the
cluster epoch and invalidates all earlier metadata.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import UnknownPartitionError
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.coordinator_pb2 import GetMetadataResponse, TopicInfo
from streamkeep_proto.v1.errors_pb2 import LeaderHint
from streamkeep_proto.v1.metadata_pb2 import MirrorRecord

NO_ADDRESS = ""

_VOID = -1
"""Stands in for a topic's metadata log index once its cached metadata is invalid. It is lower than any real
index, so the next response about the topic replaces the cached one.
"""


@dataclass(slots=True)
class PartitionView:
    """The cached leader and epochs of one partition. `address` is the leader's, or empty if it is unknown."""

    leader: int
    leader_epoch: int
    partition_epoch: int
    address: str


@dataclass(slots=True)
class TopicView:
    """The cached metadata of one topic. `partitions` is indexed by partition number, and `metadata_index` is
    the position in the metadata log of the newest response that described the topic.
    """

    name: str
    topic_id: bytes
    metadata_index: int
    partitions: list[PartitionView] = field(default_factory=list)
    mirror: MirrorRecord = field(default_factory=MirrorRecord)

    @property
    def origin_id(self) -> bytes:
        """The topic's id in the cluster where it was first created. Its mirrors have the same origin id."""
        return self.mirror.origin_id or self.topic_id

    def branch_offset(self, number: int) -> int | None:
        """Return the offset at which a partition stopped being a mirror, or None if it never was one. The
        records before that offset were written in another cluster.
        """
        return next((each.offset for each in self.mirror.branches if each.partition == number), None)

    def partition(self, number: int) -> PartitionView:
        """Return a partition. Raises UnknownPartitionError if it does not exist."""
        if not 0 <= number < len(self.partitions):
            raise UnknownPartitionError(
                f"topic '{self.name}' has partitions 0 to {len(self.partitions) - 1}, not {number}"
            )
        return self.partitions[number]


class ClusterView:
    """The client's cached metadata, merged from coordinators' responses and from brokers' hints about new
    leaders. `stale` is set if the last response came from a coordinator without a quorum.
    """

    def __init__(self) -> None:
        self.cluster_epoch = 0
        self.metadata_index = 0
        self.stale = False
        self.addresses: dict[int, str] = {}
        self.topics: dict[str, TopicView] = {}

    def knows(self, topic_partition: TopicPartition) -> bool:
        """Return whether the coordinators have reported this partition."""
        topic = self.topics.get(topic_partition.topic)
        return topic is not None and 0 <= topic_partition.partition < len(topic.partitions)

    def leaders(self, name: str) -> tuple[bytes, list[tuple[str, int]]] | None:
        """Return a topic's id, and the address and epoch of each leader, or None if any is unknown."""
        topic = self.topics.get(name)
        if topic is None or any(each.address == NO_ADDRESS for each in topic.partitions):
            return None
        return topic.topic_id, [(each.address, each.leader_epoch) for each in topic.partitions]

    def apply(self, response: GetMetadataResponse) -> list[str]:
        """Merge a response into the view. Returns the names of the topics that it reports as missing."""
        self.stale, addresses = response.stale, self.addresses
        if response.cluster_epoch > self.cluster_epoch:
            self._begin_epoch(response.cluster_epoch)
        if response.metadata_index >= self.metadata_index:
            self.metadata_index = response.metadata_index
            self.addresses = {broker.broker_id: broker.address for broker in response.brokers}
        missing = []
        for topic in response.topics:
            if topic.error.code == errors_pb2.NONE:
                self._apply_topic(topic, response.metadata_index)
            elif topic.name:
                missing.append(topic.name)
                self._remove_topic(topic.name, response.metadata_index)
        named = (self.topics[each.name] for each in response.topics if each.name in self.topics)
        self._refresh_addresses(named if self.addresses == addresses else None)
        return missing

    def apply_hint(self, topic_partition: TopicPartition | tuple[str, int], hint: LeaderHint) -> bool:
        """Update a partition's leader from the hint in a broker's error response. Returns False if the hint
        changes nothing.
        """
        topic = self.topics.get(topic_partition[0])
        if topic is None or topic_partition[1] >= len(topic.partitions) or not hint.address:
            return False
        partition = topic.partitions[topic_partition[1]]
        if hint.leader_epoch <= partition.leader_epoch:
            return False
        partition.leader, partition.leader_epoch = hint.broker_id, hint.leader_epoch
        partition.address = self.addresses[hint.broker_id] = hint.address
        return True

    def _begin_epoch(self, cluster_epoch: int) -> None:
        """Invalidate the cached metadata when the cluster epoch rises. That happens after a forced recovery
        of the quorum, which may have lost recent metadata changes and made different ones.
        """
        if self.cluster_epoch:
            self.metadata_index = 0
            for topic in self.topics.values():  # a response may cover only some topics
                topic.metadata_index = _VOID
        self.cluster_epoch = cluster_epoch

    def _apply_topic(self, info: TopicInfo, metadata_index: int) -> None:
        known = self.topics.get(info.name)
        if known is None or known.metadata_index == _VOID or known.topic_id != info.topic_id:
            if known is not None and known.metadata_index > metadata_index:
                return
            known = self.topics[info.name] = TopicView(info.name, info.topic_id, metadata_index)
        known.metadata_index = max(known.metadata_index, metadata_index)
        if info.mirror.version > known.mirror.version:
            known.mirror.CopyFrom(info.mirror)
        for partition in info.partitions:
            news = PartitionView(
                partition.leader, partition.leader_epoch, partition.partition_epoch, NO_ADDRESS
            )
            if partition.partition == len(known.partitions):
                known.partitions.append(news)
                continue
            old = known.partitions[partition.partition]
            if (news.leader_epoch, news.partition_epoch) >= (old.leader_epoch, old.partition_epoch):
                known.partitions[partition.partition] = news

    def _remove_topic(self, name: str, metadata_index: int) -> None:
        known = self.topics.get(name)
        if known is not None and known.metadata_index <= metadata_index:
            del self.topics[name]

    def _refresh_addresses(self, topics: Iterable[TopicView] | None = None) -> None:
        for topic in self.topics.values() if topics is None else topics:
            for partition in topic.partitions:
                partition.address = self.addresses.get(partition.leader, NO_ADDRESS)
