"""Checks the mirrors of Kafka topics against their cleanup policies before they become writable."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence

from streamkeep._cluster.client import Client
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import admin_of, offsets_of
from streamkeep.mirror.planning import is_compacted, settings_in
from streamkeep.mirror.progress.points import partitions_in
from streamkeep.mirror.progress.state import LinkState
from streamkeep.mirror.sources.kafka.retention import UNLIMITED, Copy, losses_of
from streamkeep.offsets import AtTime
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import UnavailableError
from streamkeep_common.findings import Finding
from streamkeep_common.settings.topic import DELETE
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint


async def retention_losses(
    destination: Client, mirrors: Sequence[TopicInfo], points: Iterable[RestorePoint]
) -> list[Finding]:
    """Return what retention would delete after a promotion. `points` have the groups' offsets in Kafka."""
    limited = partitions_in(each for each in mirrors if DELETE in settings_in(each)["cleanup_policy"])
    group_offsets: defaultdict[TopicPartition, dict[str, int]] = defaultdict(dict)
    for group in (group for point in points for group in point.groups):
        for topic in group.topics:
            for each in topic.partitions:
                group_offsets[TopicPartition(topic.topic, each.partition)][group.group] = each.offset
    limits = {each: int(settings_in(topic)["retention_bytes"]) for each, topic in limited.items()}
    sizes = await _sizes(destination, {each: limited[each] for each in limits if limits[each] != UNLIMITED})
    expired = await _expired(destination, limited)
    return losses_of(
        {
            each: Copy(sizes.get(each, 0), limits[each], expired.get(each, range(0)), group_offsets[each])
            for each in limited
        }
    )


async def kafka_failover_findings(
    destination: Client, mirrors: Sequence[TopicInfo], state: LinkState
) -> list[Finding]:
    """Return the findings for a failover of those `mirrors` whose source is Kafka."""
    stored = {each.name: point for each in mirrors if (point := state.point_of(each)) and point.is_from_kafka}
    if not (mirrors := [each for each in mirrors if each.name in stored]):
        return []
    losses = await retention_losses(destination, mirrors, [each.point for each in stored.values()])
    compacted = (each for each in mirrors if is_compacted(settings_in(each)))
    return [*losses, *(codes.TOMBSTONES_UNKNOWN(topic=each.name) for each in compacted)]


async def _sizes(client: Client, partitions: dict[TopicPartition, TopicInfo]) -> dict[TopicPartition, int]:
    """Return the size of each partition on its leader."""
    leaders = {each: topic.partitions[each.partition].leader for each, topic in partitions.items()}
    sizes: dict[TopicPartition, int] = {}
    for broker in set(leaders.values()) - {0}:
        for directory in await admin_of(client).describe_log_dirs(broker):
            found = {TopicPartition(each.topic, each.partition): each for each in directory.replicas}
            sizes |= {each: found[each].size_bytes for each in found if leaders.get(each) == broker}
    for each in partitions.keys() - sizes.keys():
        raise UnavailableError(f"the size of {each} is unknown, because its leader has changed")
    return sizes


async def _expired(
    client: Client, partitions: dict[TopicPartition, TopicInfo]
) -> dict[TopicPartition, range]:
    """Return the offsets of each partition's first records that are older than its `retention_ms`."""
    ages = {each: int(settings_in(topic)["retention_ms"]) for each, topic in partitions.items()}
    now_ms = client.clock.now_ms()
    cutoffs = {each: AtTime(max(0, now_ms - age)) for each, age in ages.items() if age != UNLIMITED}
    firsts, ends = await offsets_of(client, cutoffs, AtTime(0)), await offsets_of(client, cutoffs, "latest")
    kept = (await admin_of(client).list_offsets(cutoffs)).values_or_raise()
    return {
        each: range(first, kept[each].offset if kept[each].offset >= 0 else ends[each])
        for each, first in firsts.items()
        if first >= 0
    }
