"""Gives the destination the source's group offsets and queue states, in a failover or a switchover."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from streamkeep._cluster.client import Client
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import admin_of, groups_with_members
from streamkeep.mirror.copying.group_offsets import CopiedGroups, commit_groups
from streamkeep.mirror.operations.plans import Report, refuse
from streamkeep.mirror.progress.points import group_names
from streamkeep_common.errors import StaleMirrorVersionError, StreamkeepError
from streamkeep_common.findings import Finding, Severity
from streamkeep_common.share_groups import owning_group
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint


async def move_groups(
    client: Client,
    points: Sequence[RestorePoint],
    mirrors: Sequence[TopicInfo],
    report: Report,
    *,
    is_exact: bool,
    keep_ahead: bool,
    dry_run: bool,
) -> None:
    """Commit the groups of `points` for these mirrors, and add the outcome to `report`.

    With `is_exact`, raise MirrorOperationError instead of warning of a group that cannot be moved. Without
    `keep_ahead`, also raise it for a group without members that `report` says would skip records.
    """
    by_name = {each.name: each for each in mirrors}
    copied = await commit_groups(
        client, points, by_name, timeout_s=client.request_timeout_s, validate_only=dry_run
    )
    for error in copied.failed.values():
        if error.retriable or isinstance(error, StaleMirrorVersionError):
            raise error
    failures = [codes.GROUP_NOT_SET(group=name, why=it.message) for name, it in sorted(copied.failed.items())]
    if is_exact:
        refuse(codes.rated(failures, Severity.ERROR, {codes.GROUP_NOT_SET}))
        await _check_active(client, copied, points, mirrors)
    if not keep_ahead:
        ahead = [each for each in report.details if each.kind == codes.GROUP_AHEAD]
        moved = await groups_with_members(client, {each.group or "" for each in ahead})
        refuse(
            codes.rated((it for it in ahead if it.group not in moved), Severity.ERROR, {codes.GROUP_AHEAD})
        )
    report.add([*failures, *_of_outcome(copied)])
    busy = (
        owning_group(it.group, it.queue) for each in points for it in each.groups if it.group in copied.active
    )
    report.groups = sorted(group_names(*points).difference(busy, copied.failed))
    report.active_groups = copied.active


def _of_outcome(copied: CopiedGroups) -> Iterator[Finding]:
    for kind, groups in (
        (codes.GROUP_ACTIVE, copied.active),
        (codes.QUEUE_KEPT, copied.kept_queues),
        (codes.GROUP_CONFIGS_KEPT, copied.kept_configs),
    ):
        yield from (kind(group=each) for each in sorted(groups))
    for name, jobs in sorted(copied.partial_queues.items()):
        yield codes.QUEUE_PARTIAL(group=name, jobs=f"{jobs:,}")


async def _check_active(
    client: Client, copied: CopiedGroups, points: Sequence[RestorePoint], mirrors: Collection[TopicInfo]
) -> None:
    """Raise MirrorOperationError if members in the destination keep a group from getting its offsets.

    That is harmless only if the group has moved already: it reads its topics there, and is not behind.
    """
    blocked, ids = set(copied.behind), {each.name: each.topic_id for each in mirrors}
    ahead = set(copied.active) - blocked
    described = await admin_of(client).describe_groups(ahead)
    for group in (each for point in points for each in point.groups if each.group in ahead):
        found = described[group.group]
        members = () if isinstance(found, StreamkeepError) else found.members
        read = {topic.topic_id for member in members for topic in (*member.assigned, *member.target)}
        if not read >= {ids[each.topic] for each in group.topics if each.topic in ids}:
            blocked.add(group.group)
    refuse(
        codes.rated(
            (codes.GROUP_BLOCKED(group=it) for it in sorted(blocked)), Severity.ERROR, {codes.GROUP_BLOCKED}
        )
    )
