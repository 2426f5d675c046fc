"""The calls to the coordinators with which mirror links and their commands create and change mirror topics.

Each call returns when the change is committed. Brokers learn of it a moment later.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from copy import copy
from typing import Any

from streamkeep._cluster.advice import raise_advised
from streamkeep._cluster.client import Client
from streamkeep._cluster.coordinators import Target
from streamkeep_common import methods
from streamkeep_common.errors import raise_if_error
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.seams import UnaryMethod
from streamkeep_proto.v1.coordinator_pb2 import (
    AddPartitionsRequest,
    AlterMirrorsRequest,
    AlterTopicSettings,
    AlterTopicSettingsRequest,
    CreateTopicsRequest,
    MirrorChange,
    NewTopic,
    PartitionCount,
    TopicOutcome,
)
from streamkeep_proto.v1.metadata_pb2 import DeletionHold, MirrorRecord


async def alter_mirrors(
    client: Client, changes: Iterable[MirrorChange], *, validate_only: bool = False
) -> list[MirrorRecord]:
    """Change the mirror state of several topics atomically, and return each topic's new mirror metadata, in
    the same order.

    Raises StaleMirrorVersionError, and changes nothing, if any topic's mirror metadata does not have the
    version that its change expects.
    """
    request = AlterMirrorsRequest(
        changes=changes, validate_only=validate_only, change_id=client.rng.randbytes(ID_BYTES)
    )
    return list((await _ask(client, methods.ALTER_MIRRORS, request)).mirrors)


async def create_mirror(client: Client, topic: NewTopic) -> TopicOutcome:
    """Create a topic that is a mirror (a read-only copy of another cluster's topic) from the start, as
    `topic.mirror` describes.

    Raises TopicExistsError if the name is taken.
    """
    topic = copy(topic)
    topic.topic_id = topic.topic_id or client.rng.randbytes(ID_BYTES)
    return await _change_topic(client, methods.CREATE_TOPICS, CreateTopicsRequest(topics=[topic]))


async def alter_mirror_settings(
    client: Client,
    name: str,
    version: int,
    settings: Mapping[str, str],
    unset: Iterable[str] = (),
    *,
    hold: DeletionHold | None = None,
) -> TopicOutcome:
    """Set and unset settings of a mirror topic. Raises StaleMirrorVersionError unless the topic's mirror
    metadata is still at `version`. `hold` replaces its hold on deletion, and an empty one ends it.
    """
    change = AlterTopicSettings(
        name=name, set=settings, unset=unset, mirror_version=version, deletion_hold=hold
    )
    return await _change_topic(
        client, methods.ALTER_TOPIC_SETTINGS, AlterTopicSettingsRequest(topics=[change])
    )


async def add_mirror_partitions(client: Client, name: str, version: int, count: int) -> TopicOutcome:
    """Grow a mirror topic to `count` partitions. Raises StaleMirrorVersionError unless the topic's mirror
    metadata is still at `version`.
    """
    change = PartitionCount(name=name, partitions=count, mirror_version=version)
    return await _change_topic(client, methods.ADD_PARTITIONS, AddPartitionsRequest(topics=[change]))


async def _change_topic(client: Client, method: UnaryMethod[Any, Any], request: Any) -> TopicOutcome:
    outcome: TopicOutcome = (await _ask(client, method, request)).outcomes[0]
    raise_advised(outcome.error)
    return outcome


async def _ask(client: Client, method: UnaryMethod[Any, Any], request: Any) -> Any:
    return await client.coordinators.ask(
        Target.ACTIVE,
        method,
        request,
        timeout_s=client.request_timeout_s,
        check=lambda response: raise_if_error(response.error),
    )
