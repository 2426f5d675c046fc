"""Describes a topic: its settings, and the leader, offsets and state of each partition."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING

from streamctl.reports import tier
from streamctl.reports.retention.notices import holder_fields
from streamctl.reports.retention.readers import Policy, Reader
from streamctl.reports.retention.survey import survey
from streamctl.reports.table import Cell, Table
from streamctl.text import brokers_text, id_list, id_text, setting_text
from streamkeep import StreamkeepError, TopicPartition
from streamkeep.admin.settings import overrides_in, source_name
from streamkeep_common.mirroring import state_name
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep.admin.tier_status import PartitionTier
    from streamkeep_proto.v1.coordinator_pb2 import PartitionInfo

_COLUMNS = {
    "partition": "PARTITION",
    "leader": "LEADER",
    "leader_epoch": "EPOCH",
    "replicas": "REPLICAS",
    "isr": "ISR",
    "elr": "ELR",
    "log_start_offset": "LOG START",
    "high_watermark": "HIGH WATERMARK",
    "last_stable_offset": "LAST STABLE",
    "held_by_producer": "HELD BY PRODUCER",
    "compacted_up_to": "COMPACTED",
    "state": "STATE",
}


@dataclass(slots=True)
class PartitionDescription:
    """A partition's metadata and offsets. An offset is None if the leader did not report it."""

    info: PartitionInfo
    state: str
    log_start_offset: int | None = None
    high_watermark: int | None = None
    last_stable_offset: int | None = None
    held_by_producer: int | None = None
    """The producer whose open transaction holds back the last stable offset."""
    compacted_up_to: int | None = None
    """The offset up to which the leader has compacted its log. Other replicas may be at other offsets."""


@dataclass(frozen=True, slots=True)
class TopicDescription:
    """A topic's metadata, and a description of each of its partitions."""

    info: TopicInfo
    partitions: Sequence[PartitionDescription]
    tier: list[PartitionTier] = field(default_factory=list)
    holders: list[Reader] = field(default_factory=list)

    @property
    def is_compacted(self) -> bool:
        return any(each.name == "cleanup_policy" and "compact" in each.value for each in self.info.settings)


_ByPartition = Mapping[TopicPartition, PartitionDescription]


async def describe_topic(cluster: Cluster, name: str, *, with_holders: bool = True) -> TopicDescription:
    """Describe a topic. Raises CommandError, suggesting a similar name, if it does not exist."""
    info = await cluster.topic(name)
    required_isr = required_isr_of(info)
    topic = TopicDescription(
        info, [PartitionDescription(each, partition_state(each, required_isr)) for each in info.partitions]
    )
    online = {
        TopicPartition(name, each.info.partition): each for each in topic.partitions if each.info.leader
    }
    await _add_offsets(cluster, online)
    if topic.is_compacted:
        await _add_compaction(cluster, online)
    await _add_transactions(cluster, online)
    if info.is_tiered:
        await _add_tier(cluster, topic)
    if with_holders:
        topic.holders.extend(await holders_of(cluster, info))
    return topic


async def holders_of(cluster: Cluster, topic: TopicInfo, *, only_named: bool = False) -> list[Reader]:
    """Return the names in the topic's `retain_for`, and the other readers for which it keeps records."""
    policy = Policy.of(topic)
    only_named = only_named or not policy.unset
    if only_named and not policy.named:
        return []
    try:
        async with asyncio.timeout(cluster.client.request_timeout_s):
            readers = await survey(cluster, [topic], only_named=only_named)
    except (StreamkeepError, TimeoutError) as error:
        cluster.warn(f"what the topic keeps for its readers is unknown: {str(error) or 'no answer'}")
        return [Reader(name, "", policy, is_hidden=True) for name in policy.named]
    return [each for each in readers if each.is_named or each.held() or not each.is_measured]


async def _add_tier(cluster: Cluster, topic: TopicDescription) -> None:
    try:
        topic.tier.extend((await cluster.admin.describe_tier([topic.info.name])).partitions)
    except StreamkeepError as error:
        cluster.warn(f"the sizes in the bucket are unknown: {error.message or error}")


async def _add_offsets(cluster: Cluster, partitions: _ByPartition) -> None:
    starts, ends = await asyncio.gather(
        cluster.admin.list_offsets(dict.fromkeys(partitions, "earliest")),
        cluster.admin.list_offsets(dict.fromkeys(partitions, "latest")),
    )
    for name, partition in partitions.items():
        start, end = starts[name], ends[name]
        partition.log_start_offset = None if isinstance(start, StreamkeepError) else start.offset
        partition.high_watermark = None if isinstance(end, StreamkeepError) else end.offset
        if errors := [each for each in (start, end) if isinstance(each, StreamkeepError)]:
            cluster.warn(f"partition {name.partition}: {errors[0].message or errors[0]}")


async def _add_compaction(cluster: Cluster, partitions: _ByPartition) -> None:
    sizes = await cluster.admin.replica_sizes({each.info.leader for each in partitions.values()})
    for name, partition in partitions.items():
        if (replica := sizes.get(name, {}).get(partition.info.leader)) is not None:
            partition.compacted_up_to = replica.compacted_end


async def _add_transactions(cluster: Cluster, partitions: _ByPartition) -> None:
    ends = {name: each.high_watermark for name, each in partitions.items() if each.high_watermark is not None}
    found = await cluster.admin.list_offsets(dict.fromkeys(ends, "latest"), isolation="read_committed")
    for name, stable in found.succeeded.items():
        # The last stable offset was fetched after the high watermark, so it may have overtaken it.
        partitions[name].last_stable_offset = min(stable.offset, ends[name])
        if stable.offset < ends[name]:
            partitions[name].held_by_producer = await _oldest_open_producer(cluster, name)


async def _oldest_open_producer(cluster: Cluster, topic_partition: TopicPartition) -> int | None:
    try:
        described = await cluster.admin.describe_producers(*topic_partition, open_transactions_only=True)
    except StreamkeepError as error:
        cluster.warn(f"partition {topic_partition.partition}: {error.message or error}")
        return None
    oldest = min(described.producers, key=lambda each: each.open_transaction.first_offset, default=None)
    return None if oldest is None else oldest.producer_id


def partition_state(partition: PartitionInfo, required_isr: int) -> str:
    """Describe a partition's replication problem and any reassignment, as in "under-replicated; adds 4".

    Returns "ok" if it has neither.
    """
    return "; ".join([*_replication_problems(partition, required_isr), *moves_of(partition)]) or "ok"


class Shortfall(StrEnum):
    """What a partition lacks, worst first."""

    NO_LEADER = "no leader"
    UNDER_MIN_ISR = "under min ISR"
    UNDER_REPLICATED = "under-replicated"


def shortfall_of(partition: PartitionInfo, required_isr: int) -> Shortfall | None:
    if not partition.leader:
        return Shortfall.NO_LEADER
    if len(partition.isr) < min(required_isr, settled_replicas(partition)):
        return Shortfall.UNDER_MIN_ISR
    return Shortfall.UNDER_REPLICATED if len(partition.isr) < settled_replicas(partition) else None


def _replication_problems(partition: PartitionInfo, required_isr: int) -> Iterator[str]:
    if shortfall := shortfall_of(partition, required_isr):
        yield shortfall.value + ("" if partition.leader else awaited_brokers(partition))


def awaited_brokers(partition: PartitionInfo) -> str:
    """Return a suffix such as ", waits for broker 3" for the state of a partition that has no leader.

    It names the eligible leader replicas (ELR), or else the last in-sync replicas.
    """
    brokers = partition.elr or partition.last_members
    return f", waits for {brokers_text(brokers)}" if brokers else ""


def moves_of(partition: PartitionInfo) -> Iterator[str]:
    if partition.adding_replicas:
        yield f"adds {id_list(partition.adding_replicas)}"
    if partition.removing_replicas:
        yield f"removes {id_list(partition.removing_replicas)}"


def settled_replicas(partition: PartitionInfo) -> int:
    """Return the number of the partition's replicas, excluding those that a reassignment is still adding."""
    return len(partition.replicas) - len(partition.adding_replicas)


def required_isr_of(topic: TopicInfo) -> int:
    """Return the number of in-sync replicas that writes to the topic require."""
    return next(int(each.value) for each in topic.settings if each.name == "min_insync_replicas")


def topic_fields(topic: TopicDescription) -> dict[str, object]:
    """Return the JSON fields for `topic describe`."""
    info = topic.info
    return {
        "name": info.name,
        "id": id_text(info.topic_id),
        "state": state_name(info.mirror.state),
        "link": info.mirror.link or None,
        "peer_cluster_id": info.mirror.peer_cluster_id or None,
        "origin_id": id_text(info.mirror.origin_id or info.topic_id),
        "settings": {setting.name: setting.value for setting in info.settings},
        "settings_set": list(overrides_in(info)),
        "setting_sources": {setting.name: source_name(setting) for setting in info.settings},
        **({"retained_for": list(map(holder_fields, topic.holders))} if topic.holders else {}),
        "tier": [tier.partition_fields(each) for each in topic.tier],
        "partitions": [_partition_fields(topic, each) for each in topic.partitions],
    }


def _partition_fields(topic: TopicDescription, partition: PartitionDescription) -> dict[str, Cell]:
    info = partition.info
    return {
        "partition": info.partition,
        "leader": info.leader or None,
        "leader_epoch": info.leader_epoch,
        "replicas": list(info.replicas),
        "isr": list(info.isr),
        "elr": list(info.elr),
        "log_start_offset": partition.log_start_offset,
        "high_watermark": partition.high_watermark,
        "last_stable_offset": partition.last_stable_offset,
        "held_by_producer": partition.held_by_producer,
        "adding_replicas": list(info.adding_replicas),
        "removing_replicas": list(info.removing_replicas),
        "last_members": list(info.last_members),
        "state": partition.state,
        **({"compacted_up_to": partition.compacted_up_to} if topic.is_compacted else {}),
    }


def summary_table(topic: TopicDescription) -> Table:
    """Return a table with the topic's name, id and mirroring state, if it has one."""
    info, mirror = topic.info, topic.info.mirror
    if not info.HasField("mirror"):
        return Table(("TOPIC", "ID"), [(info.name, id_text(info.topic_id))])
    row = (info.name, id_text(info.topic_id), state_name(mirror.state), mirror.link, mirror.peer_cluster_id)
    return Table(("TOPIC", "ID", "STATE", "LINK", "PEER CLUSTER"), [row])


def partitions_table(topic: TopicDescription) -> Table:
    """Return one row per partition, with the compaction and transaction columns only if they apply."""
    hidden = set() if topic.is_compacted else {"compacted_up_to"}
    if not any(each.held_by_producer for each in topic.partitions):
        hidden |= {"last_stable_offset", "held_by_producer"}
    columns = {key: title for key, title in _COLUMNS.items() if key not in hidden}
    partitions = [_partition_fields(topic, each) for each in topic.partitions]
    rows = [[fields[key] for key in columns] for fields in partitions]
    return Table(list(columns.values()), rows, optional=["EPOCH", "ELR"])


def settings_table(topic: TopicDescription) -> Table:
    rows = [
        (each.name, setting_text(each.name, each.value), "set" if source == "topic" else source)
        for each in topic.info.settings
        for source in [source_name(each)]
    ]
    return Table(("SETTING", "VALUE", "SOURCE"), rows)
