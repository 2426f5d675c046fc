"""Checks that the groups and queues of a restore can be given their offsets, and gives them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NoReturn

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.backup import findings
from streamkeep.backup.reports import BackupError
from streamkeep.mirror.catalog import admin_of, groups_with_members
from streamkeep.mirror.copying.group_offsets import commit_groups, feature_level
from streamkeep.mirror.copying.share_groups import ShareGroupCopier, share_groups_in
from streamkeep.mirror.progress.queue_states import limit_to_level, needed_level, partial_queues
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StaleMirrorVersionError, StreamkeepError, UnknownGroupError
from streamkeep_common.findings import Finding, listed
from streamkeep_common.queues import PROTOCOL_TYPE as QUEUE_PROTOCOL_TYPE
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.groups_pb2 import GroupInfo
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, RestorePoint


async def check_share_groups(client: Client, point: RestorePoint) -> list[Finding]:
    """Raise BackupError if a share group is running, or cannot be created or given its configs."""
    names = share_groups_in(point.groups)
    trial = await _copier(client).copy([point], names, validate_only=True)
    for name, error in trial.failed.items():
        if error.retriable:
            raise error
        raise BackupError(
            f"share group {name} cannot be restored: {error.message}",
            advice="Nothing was changed. Correct that, and run this again.",
        )
    if running := await groups_with_members(client, sorted(names)):
        _refuse({"consumers are running": running})
    return [findings.CONFIGS_KEPT(group=each) for each in trial.kept]


def _copier(client: Client) -> ShareGroupCopier:
    """A restore keeps the configs that it finds: they are newer, and may apply to other topics too."""
    return ShareGroupCopier(client, timeout_s=client.request_timeout_s, keeps_configs=True)


async def check_queues(client: Client, point: RestorePoint) -> list[Finding]:
    """Return the queues that will not get their whole state."""
    limited = RestorePoint(groups=point.groups)
    if needed_level(limited):
        limit_to_level(limited, await feature_level(client))
    return _partial(partial_queues(limited, {}))


def _partial(queues: Iterable[tuple[str, int]]) -> list[Finding]:
    return [findings.QUEUE_PARTIAL(group=name, jobs=f"{jobs:,}") for name, jobs in sorted(queues)]


async def check_groups(admin: ClusterAdmin, point: RestorePoint) -> None:
    """Raise BackupError if one of the groups is running, or its name is in use for something else."""
    described = await admin.describe_groups([each.group for each in point.groups])
    obstacles: dict[str, list[str]] = {}
    for group in point.groups:
        try:
            why = await _obstacle(admin, group, described[group.group])
        except StreamkeepError as error:
            if error.retriable:
                raise
            why = error.message
        if why:
            obstacles.setdefault(why, []).append(group.group)
    if obstacles:
        _refuse(obstacles)


def _refuse(obstacles: Mapping[str, Sequence[str]]) -> NoReturn:
    reasons = "; ".join(f"{listed(names)} ({why})" for why, names in obstacles.items())
    raise BackupError(
        f"these groups cannot be given their offsets: {reasons}",
        advice="Nothing was changed. Stop their consumers or delete them, and run this again.",
    )


async def _obstacle(admin: ClusterAdmin, wanted: GroupPoint, found: GroupInfo | StreamkeepError) -> str:
    name, is_queue = wanted.group, wanted.HasField("queue")
    if isinstance(found, StreamkeepError) and not isinstance(found, UnknownGroupError):
        raise found
    if not isinstance(found, StreamkeepError):
        if found.protocol_type == QUEUE_PROTOCOL_TYPE:
            queue = await admin.describe_queue(name)
            if not is_queue or queue.definition != wanted.queue:
                return "another queue has that name"
            return "workers are running" if queue.members else ""
        if found.members:
            return "consumers are running"
        if is_queue and (await admin.list_group_offsets([name])).values_or_raise()[name]:
            return "a consumer group has the name of that queue"
    if not wanted.queue.share_group:  # `check_share_groups` has checked the permission for those.
        await admin.alter_group_offsets(name, {}, validate_only=True)  # checks the permission
    return ""


async def set_groups(client: Client, point: RestorePoint, topics: Sequence[TopicInfo]) -> list[Finding]:
    """Give the groups their offsets in `topics`, which are being promoted, whatever they have committed."""
    admin, plain = admin_of(client), [each for each in point.groups if not each.HasField("queue")]
    current = (await admin.list_group_offsets([each.group for each in plain])).succeeded
    for group in plain:  # A broker keeps a later offset that the group has committed in a mirror itself.
        found = current.get(group.group, {})
        wanted = {
            TopicPartition(it.topic, at.partition): at.offset for it in group.topics for at in it.partitions
        }
        if later := [each for each in wanted if each in found and found[each].offset > wanted[each]]:
            await admin.delete_group_offsets(group.group, later)
    by_name = {each.name: each for each in topics}
    copied = await commit_groups(
        client, [point], by_name, timeout_s=client.request_timeout_s, shares=_copier(client)
    )
    for error in copied.failed.values():
        if error.retriable or isinstance(error, StaleMirrorVersionError):
            raise error
    if failed := {*copied.active, *copied.failed}:
        why = "; ".join(each.message for each in copied.failed.values()) or "they have members"
        raise BackupError(
            f"the offsets of {listed(failed)} cannot be restored: {why}",
            advice="The topics still cannot be used. Stop or delete these groups, and run this again.",
        )
    kept = [findings.QUEUE_INEXACT(group=each) for each in sorted(copied.kept_queues)]
    return [*_partial(copied.partial_queues.items()), *kept]
