"""Creates and inspects the topic `__schemas`."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from google.protobuf.message import DecodeError

from streamkeep._cluster.client import Client
from streamkeep._cluster.coordinators import Target
from streamkeep._topics.compacted import load
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.mirror.logs.diverged import diverged_topic
from streamkeep.topic_partition import TopicPartition
from streamkeep_common import methods
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    NoQuorumError,
    TopicExistsError,
    UnknownTopicError,
    UnknownTransactionalIdError,
    raise_if_error,
)
from streamkeep_common.topics import SCHEMAS_TOPIC
from streamkeep_proto.v1.coordinator_pb2 import DescribeTopicsRequest, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_WRITABLE, MirrorRecord
from streamkeep_proto.v1.schema_registry_pb2 import StoredSchema, SubjectVersion
from streamkeep_services.registry.errors import StartError
from streamkeep_services.registry.ids import Era
from streamkeep_services.registry.state import Version

_logger = get_logger("streamkeep.registry.topic")

PARTITION = TopicPartition(SCHEMAS_TOPIC, 0)
# Segments are small because every start reads the whole topic, and the active segment is never compacted.
_SETTINGS = {"cleanup_policy": "compact", "segment_bytes": "4MiB", "unclean_leader_election": "off"}


class Standing(NamedTuple):
    """What the coordinators say about the topic."""

    topic_id: bytes
    mirror: MirrorRecord
    era: Era

    @property
    def is_writable(self) -> bool:
        return self.mirror.state == TOPIC_WRITABLE

    def continues(self, earlier: Standing) -> bool:
        """Return whether the topic still has every record that it had then."""
        is_uncut = self.mirror.last_cut_version == earlier.mirror.last_cut_version
        return is_uncut and self.era.cluster_epoch == earlier.era.cluster_epoch


async def ensure_topic(client: Client) -> None:
    """Create the topic if it is missing. Using an existing one needs no permission to create it.

    Raises StartError if it was deleted, so that a restarted process does not issue the same ids again.
    """
    if await _exists(client, SCHEMAS_TOPIC):
        return
    # Another process may have created the topic and written to it since the first look.
    if await _has_had_a_writer(client) and not await _exists(client, SCHEMAS_TOPIC):
        raise StartError(
            f"the topic {SCHEMAS_TOPIC} was deleted, and a new one would give its ids to other schemas",
            advice=f"Restore it from a backup, or run `streamctl topic create {SCHEMAS_TOPIC} --partitions 1 "
            "--set cleanup_policy=compact`, and import the old schemas before clients use the registry.",
        )
    with suppress(TopicExistsError):
        await ClusterAdmin(client).create_topic(
            SCHEMAS_TOPIC, partitions=1, settings=_SETTINGS, prefer_tier=True
        )


async def _has_had_a_writer(client: Client) -> bool:
    try:
        await ClusterAdmin(client).describe_transaction(SCHEMAS_TOPIC)
    except UnknownTransactionalIdError:
        return False
    return True


async def _exists(client: Client, name: str) -> bool:
    try:
        await _describe(client, name)
    except UnknownTopicError:
        return False
    return True


async def standing_of(client: Client) -> Standing:
    """Describe the topic. Raises StartError if it is gone, or could lose schemas."""
    try:
        topic = await _describe(client, SCHEMAS_TOPIC)
    except UnknownTopicError:
        raise StartError(
            f"the topic {SCHEMAS_TOPIC} was deleted, or ACLs hide it from the registry",
            advice="Check the registry's role. If the topic is gone, import the schemas with their ids.",
        ) from None
    policy = next(each.value for each in topic.settings if each.name == "cleanup_policy")
    if (policy, len(topic.partitions)) != ("compact", 1):
        raise StartError(
            f"the topic {SCHEMAS_TOPIC} needs cleanup_policy=compact and 1 partition, but has "
            f"cleanup_policy={policy} and {len(topic.partitions)}"
        )
    cluster = await ClusterAdmin(client).describe_cluster()
    if cluster.stale:
        raise NoQuorumError("the coordinators have no quorum")
    era = Era(cluster.cluster_id, cluster.cluster_epoch, topic.mirror.generation)
    return Standing(topic.topic_id, topic.mirror, era)


async def has_mirrored_topics(client: Client) -> bool:
    return any(each.link for each in await ClusterAdmin(client).list_topics())


async def lost_schemas(client: Client) -> tuple[dict[int, StoredSchema], list[Version]]:
    """Return the schemas, by id, and the versions that failovers and failbacks have cut from the topic. Both
    are in the order of their registration, and in the state that they had last.
    """
    name = diverged_topic(SCHEMAS_TOPIC)
    if not await _exists(client, name):
        return {}, []
    schemas, versions = {}, []
    for key, value in (await load(client, TopicPartition(name, 0))).items():
        try:
            kind, _, rest = key.decode().partition("/")
            if kind == "schema":
                schemas[int(rest)] = StoredSchema.FromString(value)
            elif kind == "version":
                (subject, _, number), stored = rest.rpartition("/"), SubjectVersion.FromString(value)
                versions.append(Version(subject, int(number), stored.id, stored.deleted))
        except (ValueError, DecodeError) as error:
            _logger.warning("ignoring the key %r of %s: %s", key, name, error)
    return schemas, versions


async def _describe(client: Client, name: str) -> TopicInfo:
    """Describe a topic as it is now. Unlike `Admin`, never settle for the view of an isolated coordinator."""
    answer = await client.coordinators.ask(
        Target.ANY,
        methods.DESCRIBE_TOPICS,
        DescribeTopicsRequest(names=[name]),
        timeout_s=client.request_timeout_s,
        check=lambda answer: raise_if_error(answer.error),
        is_fallback=lambda answer: answer.stale,
    )
    if answer.stale:
        raise NoQuorumError("the coordinators have no quorum")
    raise_if_error(answer.topics[0].error)
    return answer.topics[0]
