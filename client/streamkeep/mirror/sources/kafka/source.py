"""A Kafka cluster as the source of a mirror link."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Set
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from streamkeep._cluster.client import Client
from streamkeep.admin.users import ExportedUsers
from streamkeep.mirror.companions import Selection
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.durability import Durability
from streamkeep.mirror.sources.kafka.admin import KafkaAdmin
from streamkeep.mirror.sources.kafka.comparing import Comparer
from streamkeep.mirror.sources.kafka.converting import EPOCH, settings_of
from streamkeep.mirror.sources.kafka.reading import KafkaReaders
from streamkeep.mirror.sources.kafka.requests import GroupOffsets, KafkaGroup, KafkaRequests
from streamkeep.mirror.sources.source import Reader, SourceCluster, SourcePartition, SourceTopic
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import (
    ClusterMismatchError,
    CorruptDataError,
    OffsetOutOfRangeError,
    UnknownTopicError,
    UnsupportedFeatureError,
)
from streamkeep_common.image.access import Acl
from streamkeep_common.seams.clock import Clock
from streamkeep_common.settings.topic import TopicSettings
from streamkeep_common.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from streamkeep_proto.v1.groups_pb2 import TopicOffsets
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint

T = TypeVar("T")

_INTERNAL_TOPICS = (OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "__share_group_state")
_NO_END = 2**63 - 1


class KafkaSource:
    """Implements `Source` for Apache Kafka. Raises LinkFileError if the link's Kafka properties are invalid.

    It reads committed records only. Kafka cannot pause commits while a restore point is taken, so a restore
    point may include only part of a transaction.
    """

    def __init__(self, config: LinkConfig, clock: Clock) -> None:
        self._config = config
        self._clock = clock
        self._admin = KafkaAdmin(config.source)
        self._readers = KafkaReaders(config, self._admin, clock)
        self._requests = KafkaRequests(config.source)
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="streamkeep-kafka")

    async def describe(self) -> SourceCluster:
        cluster_id = await self._admin.cluster_id()
        names = filter(self._config.selects_topic, await self._admin.topic_names())
        found = await self._admin.topics([each for each in names if each not in _INTERNAL_TOPICS])
        configs, topics = await self._admin.configs(found), {}
        for name, (topic_id, partitions, problem, replicas) in found.items():
            topic = SourceTopic(name, topic_id, topic_id, partitions, *settings_of(configs.get(name, ())))
            hidden = "" if name in configs else "Kafka does not let the link describe its configs"
            durability = Durability(replicas, TopicSettings.of(topic.settings).min_insync_replicas)
            topics[name] = topic._replace(problem=problem or hidden, durability=durability)
        return SourceCluster(cluster_id, topics)

    async def take_point(self, topics: Collection[SourceTopic]) -> RestorePoint:
        admin = self._admin
        partitions = [
            TopicPartition(each.name, number) for each in topics for number in range(each.partitions)
        ]
        point = RestorePoint(cluster_id=await admin.cluster_id())
        starts, stable = await admin.log_starts(partitions), await admin.stable_offsets(partitions)
        await self._add_groups(point, topics)
        ends = await admin.high_watermarks(partitions)
        point.time_ms = self._clock.now_ms()
        for topic in topics:
            added = point.topics.add(topic=topic.name, topic_id=topic.topic_id)
            for each in (TopicPartition(topic.name, number) for number in range(topic.partitions)):
                added.partitions.add(
                    log_start_offset=starts[each],
                    stable_offset=stable[each],
                    end_offset=ends[each],
                    last_epoch=EPOCH,
                    leader_epoch=EPOCH,
                )
        return point

    async def _add_groups(self, point: RestorePoint, topics: Collection[SourceTopic]) -> None:
        selected = {each.name: each for each in topics}
        try:
            groups = [name for name, each in (await self._groups()).items() if not each.is_share_group]
            found = await self._request(self._requests.group_offsets, groups)
            if unhosted := await self._request(self._requests.unhosted_partitions):
                found.unread["*"] = (
                    f"Kafka may have left groups out: {OFFSETS_TOPIC}-{unhosted[0]} has no leader"
                )
        except UnsupportedFeatureError as error:
            found = GroupOffsets({}, {"*": error.message})
        point.unread_groups.update(found.unread)
        for group, committed in sorted(found.committed.items()):
            by_topic: dict[str, TopicOffsets] = {}
            for (name, number), (offset, metadata) in sorted(committed.items()):
                if name in selected and number < selected[name].partitions:
                    empty = TopicOffsets(topic=name, topic_id=selected[name].topic_id)
                    by_topic.setdefault(name, empty).partitions.add(
                        partition=number, offset=offset, metadata=metadata
                    )
            if by_topic:
                point.groups.add(group=group, topics=by_topic.values())

    async def selection(self, topics: Set[str], staying: Set[str], _groups: Collection[str], /) -> Selection:
        return Selection(topics, staying)

    async def active_groups(self, groups: Collection[str]) -> list[str]:
        found = await self._groups()
        return [each for each in groups if each in found and found[each].is_active]

    async def share_groups(self) -> list[str]:
        """Return the share groups that the link selects. Their positions cannot be copied."""
        return [name for name, each in (await self._groups()).items() if each.is_share_group]

    async def sees_all_groups(self) -> bool:
        """Return whether Kafka lists every group, rather than only those that the link may describe."""
        return await self._request(self._requests.may_describe_cluster)

    def comparer(self, destination: Client) -> Comparer:
        """Return an object that compares this cluster's partitions with their mirrors."""
        return Comparer(self._config, self._admin, destination)

    async def _groups(self) -> dict[str, KafkaGroup]:
        found = await self._request(self._requests.groups)
        return {name: each for name, each in found.items() if self._config.selects_group(name)}

    async def _request(self, call: Callable[..., T], *arguments: object) -> T:
        return await asyncio.wrap_future(self._thread.submit(call, *arguments))

    async def list_acls(self) -> list[Acl]:
        raise UnsupportedFeatureError("ACLs cannot be copied from Kafka")

    async def wide_stars(self) -> frozenset[Acl]:
        raise UnsupportedFeatureError("ACLs cannot be copied from Kafka")

    async def password_ids(self) -> dict[str, bytes]:
        raise UnsupportedFeatureError("the users of Kafka cannot be listed")

    async def export_users(self) -> ExportedUsers:
        raise UnsupportedFeatureError("users cannot be copied from Kafka")

    async def read(
        self,
        partition: SourcePartition,
        offset: int,
        *,
        last_epoch: int,  # noqa: ARG002 - Kafka's leader epochs are not tracked
        wake: Callable[[], None],
    ) -> Reader:
        topic_partition = partition.topic_partition
        await self._check_ids(partition)
        if offset < (start := await self.log_start(partition)):
            raise OffsetOutOfRangeError(
                f"the requested offset is no longer available: {topic_partition} begins at offset {start} "
                "in Kafka"
            )
        if offset > (end := (await self._admin.high_watermarks([topic_partition]))[topic_partition]):
            raise CorruptDataError(
                f"{topic_partition} ends at offset {end} in Kafka, but its mirror ends at {offset}: Kafka "
                "has lost records. Delete the mirror to copy the topic again"
            )
        return self._readers.open(partition, offset, wake)

    async def log_start(self, partition: SourcePartition) -> int:
        return await self.log_start_of(partition.topic_partition)

    async def log_start_of(self, partition: TopicPartition) -> int:
        return (await self._admin.log_starts([partition]))[partition]

    async def offset_at(self, partition: SourcePartition, time_ms: int) -> int | None:
        offset = await self._admin.offset_at(partition.topic_partition, time_ms)
        return None if offset < 0 else offset

    async def epoch_end(self, partition: SourcePartition, epoch: int) -> tuple[int, int]:  # noqa: ARG002
        """Return `epoch` and an unreachably high end offset. A Kafka partition is treated as having a single
        leader epoch that never ends.
        """
        return epoch, _NO_END

    async def compacted_end(self, partition: SourcePartition) -> tuple[int, int]:  # noqa: ARG002
        """Return (leader epoch, offset up to which the partition is compacted). Both are placeholders: a
        Kafka source always reports the same epoch, and offset 0 because Kafka does not reveal compaction
        progress.
        """
        return EPOCH, 0

    async def aclose(self) -> None:
        self._requests.interrupt()
        closing = self._thread.submit(self._requests.close)
        self._thread.shutdown(wait=False)
        await self._readers.aclose()
        await asyncio.shield(asyncio.wrap_future(closing))

    async def _check_ids(self, partition: SourcePartition) -> None:
        topic = partition.topic_partition.topic
        if (cluster_id := await self._admin.cluster_id()) != partition.cluster_id:
            raise ClusterMismatchError(f"the source is now cluster {cluster_id}, not {partition.cluster_id}")
        found = await self._admin.topics([topic])
        if topic not in found or found[topic].topic_id != partition.topic_id:
            raise UnknownTopicError(f"topic '{topic}' was deleted in Kafka")
