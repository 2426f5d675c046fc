"""Tells what a backup or a restore divides, and which applications and connectors a restore affects."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from functools import partial

from streamkeep._cluster.client import Client
from streamkeep._topics.applications import (
    CONNECT_OFFSETS_TOPIC,
    Connector,
    Rows,
    find_applications,
    find_connectors,
    read_as_operator,
    read_from,
)
from streamkeep.backup import findings
from streamkeep.backup.archive import Backup
from streamkeep.mirror.catalog import admin_of, describe_topics
from streamkeep.mirror.companions import Selection, missing_companions
from streamkeep.mirror.selections import without_unused_registry
from streamkeep_common.findings import Finding, messages
from streamkeep_common.mirroring import is_being_restored
from streamkeep_common.topics import SCHEMAS_TOPIC, STREAMS_SUFFIXES, is_internal
from streamkeep_proto.v1.backup_pb2 import StoredBackup
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint


async def divided_by_backup(
    client: Client, selected: Collection[str], left_out: Collection[str], point: RestorePoint
) -> list[str]:
    """Return a warning for everything that belongs with the selected topics, but is left out."""
    read = partial(read_as_operator, client)
    found = await find_applications({*selected, *left_out}, read) if left_out else []
    others = await without_unused_registry(client, set(left_out))
    return messages(missing_companions(Selection(set(selected), others, found), point.groups, point.configs))


async def affected_by_restore(
    client: Client, backup: Backup, restored: Collection[str], renamed: Collection[str]
) -> list[Finding]:
    """Name what belongs with these topics but is not restored, and each application and connector, of the
    cluster or the backup, that uses them. The topics in `renamed` get other names.
    """
    described = await describe_topics(
        client, lambda each: each.name.endswith(STREAMS_SUFFIXES) or is_internal(each.name)
    )
    readable = {name for name, each in described.items() if not is_being_restored(each.mirror)}

    async def read(topic: str) -> Rows:
        return {**await backup.rows(topic), **(await read_from(client, topic) if topic in readable else {})}

    names = {*described, *backup.info.topics, *backup.stored.scope.left_out}
    taken, applications = set(restored), await find_applications(names, read) if restored else []
    others = names.union(*(each.topics for each in applications)) - taken
    if not await _lacks_schemas(client, backup.stored, described.get(SCHEMAS_TOPIC)):
        others.discard(SCHEMAS_TOPIC)
    selection = Selection(taken, others, applications, set(renamed) - {SCHEMAS_TOPIC})
    return [
        *missing_companions(selection, backup.stored.point.groups, backup.stored.point.configs),
        *(findings.APPLICATION_WHOLE(group=each.name) for each in applications if each.topics <= taken),
        *_of_connectors(await find_connectors(names, read) if restored else (), taken),
    ]


async def _lacks_schemas(client: Client, backup: StoredBackup, registry: TopicInfo | None) -> bool:
    """Return whether the backup's cluster may have had schemas, and `registry` is not their topic."""
    for point, saved in zip(backup.point.topics, backup.topics, strict=True):
        if point.topic == SCHEMAS_TOPIC:
            origin_id = None if registry is None else registry.mirror.origin_id or registry.topic_id
            return origin_id != saved.origin_id and any(each.end_offset for each in point.partitions)
    if SCHEMAS_TOPIC not in backup.scope.left_out:
        return False
    cluster = await admin_of(client).describe_cluster()
    return registry is None or cluster.cluster_id != backup.point.cluster_id


def _of_connectors(found: Iterable[Connector], restored: set[str]) -> Iterator[Finding]:
    for each in found:
        if each.is_sink:
            if any(map(each.reads, restored)) or each.dead_letters in restored:
                yield findings.CONNECTOR_REWOUND(item=each.name)
        elif CONNECT_OFFSETS_TOPIC not in restored:
            yield findings.SOURCE_AHEAD(item=each.name)
        else:
            yield (findings.POSTGRES_SOURCE if each.plugin == "postgres" else findings.CONNECTOR_REWOUND)(
                item=each.name
            )
