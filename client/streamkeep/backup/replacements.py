"""What a restore learns about the cluster that replaces a lost one, and what it records there."""

from __future__ import annotations

from streamkeep._cluster.client import Client
from streamkeep._cluster.coordinators import Target
from streamkeep.backup import plans, tiers
from streamkeep.backup.archive import Backup
from streamkeep.backup.lineage import is_recorded, with_predecessor
from streamkeep.backup.topics import with_records
from streamkeep.mirror.catalog import describe_topics
from streamkeep_common import methods
from streamkeep_common.errors import raise_if_error
from streamkeep_common.mirroring import MIRROR_STATES, is_being_restored
from streamkeep_proto.v1.coordinator_pb2 import SetPredecessorsRequest
from streamkeep_proto.v1.metadata_pb2 import Predecessor


async def restored_backup(client: Client) -> str | None:
    """Return the name of the backup from which the cluster is being restored, or was restored whole."""
    mirrors = await describe_topics(client, lambda each: each.state in MIRROR_STATES)
    for topic in mirrors.values():
        if is_being_restored(topic.mirror):
            return plans.backup_in_link(topic.mirror.link)
    predecessors = (await tiers.describe_tier(client)).predecessors
    return predecessors[-1].backup if predecessors else None


async def topics_with_data(client: Client, backup_name: str | None) -> list[str]:
    """Return the topics that have or had records, except for those that were restored from this backup."""
    topics = await describe_topics(
        client, lambda each: backup_name is None or plans.backup_in_link(each.link) != backup_name
    )
    # A mirror stands for its source's records, even before it has any.
    mirrors = {name for name, each in topics.items() if each.mirror.state in MIRROR_STATES}
    used = await with_records(client, [each for name, each in topics.items() if name not in mirrors])
    return sorted(mirrors.union(each.name for each in used))


async def record_predecessor(client: Client, backup: Backup, *, validate_only: bool) -> bool:
    """Record that the cluster replaces the backup's. Returns False if it is that one, or has done so already.

    Raises AuthorizationFailedError.
    """
    own = await tiers.describe_tier(client)
    if own.cluster_id == backup.info.cluster_id or is_recorded(
        own.predecessors, backup.folder_name, backup.info.name
    ):
        return False
    # With a clock that is behind, the backup itself would seem to have been made after its restore.
    replaced_ms = max(own.time_ms, backup.info.time_ms)
    replaced = Predecessor(folder=backup.folder_name, backup=backup.info.name, replaced_ms=replaced_ms)
    request = SetPredecessorsRequest(
        predecessors=with_predecessor(backup.stored.predecessors, replaced), validate_only=validate_only
    )
    await client.coordinators.ask(
        Target.ACTIVE,
        methods.SET_PREDECESSORS,
        request,
        timeout_s=client.request_timeout_s,
        check=lambda response: raise_if_error(response.error),
    )
    return True
