"""Connect's internal topics and consumer groups. Brokers treat them like any others."""

from __future__ import annotations

from contextlib import suppress

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.connect.errors import Refused
from streamkeep.connect.records import TopicSpec
from streamkeep_common.errors import TopicExistsError, UnknownGroupError, UnknownTopicError, raise_if_error
from streamkeep_proto.v1.groups_pb2 import MemberInfo

CONTROL_TOPIC = "__connect"
OFFSETS_TOPIC = "__connect_offsets"
OFFSETS_PARTITIONS = 12
WORKERS_GROUP = "connect"
STANDALONE_GROUP = "connect-standalone"
"""The consumer group that standalone processes (`streamctl connect run`) join, so that `streamctl connect
status` can tell whether they are alive."""

CLOSE_TIMEOUT_MS = 1_000

# Segments are small because every start reads a whole partition, and the active segment is never compacted.
_COMPACTED = {"cleanup_policy": "compact", "segment_bytes": "1MiB"}
_SPECS = {
    # Each commit leaves a transaction marker, which stays as long as a tombstone does.
    OFFSETS_TOPIC: TopicSpec(OFFSETS_PARTITIONS, _COMPACTED | {"delete_retention_ms": "60s"}),
    CONTROL_TOPIC: TopicSpec(1, _COMPACTED),
}


async def ensure_connect_topics(client: Client) -> None:
    """Create the control and offsets topics if they are missing. Raises Refused if an existing one has the
    wrong partition count, or a cleanup policy under which offsets would expire."""
    for name, spec in _SPECS.items():
        await ensure_topic(client, name, spec)
        (topic,) = await ClusterAdmin(client).describe_topics([name])
        policy = (await ClusterAdmin(client).describe_topic_settings(name))["cleanup_policy"].value
        if (len(topic.partitions), policy) != (spec.partitions, "compact"):
            raise Refused(
                f"the topic {name} needs cleanup_policy=compact and a partition count of {spec.partitions}"
            )


async def topic_exists(client: Client, name: str) -> bool:
    (topic,) = await ClusterAdmin(client).describe_topics([name])
    try:
        raise_if_error(topic.error)
    except UnknownTopicError:
        return False
    return True


async def ensure_topic(client: Client, name: str, spec: TopicSpec, replication_factor: int = 0) -> None:
    """Create the topic if it is missing. Its existence is checked first, so that using an existing topic
    needs no permission to create topics.
    """
    if not await topic_exists(client, name):
        with suppress(TopicExistsError):
            await ClusterAdmin(client).create_topic(
                name,
                partitions=spec.partitions,
                replication_factor=replication_factor,
                settings=spec.settings,
                prefer_tier=True,
            )


async def members_of(client: Client, group: str) -> list[MemberInfo]:
    try:
        return list((await ClusterAdmin(client).describe_groups([group])).values_or_raise()[group].members)
    except UnknownGroupError:
        return []
