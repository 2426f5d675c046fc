"""Gives the destination the source's group offsets and queue states, in a failover or a switchover."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from streamkeep.client import Client
from streamkeep.mirror.group_offsets import CopiedGroups, commit_groups
from streamkeep.mirror.moved_groups import CopiedOffsets
from streamkeep.mirror.operations import losses
from streamkeep.mirror.operations.plans import MirrorOperationError, Report, listed
from streamkeep.mirror.operations.steps import admin_of
from streamkeep.mirror.state import LinkState
from streamkeep_common.errors import StaleMirrorVersionError, StreamkeepError
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint


async def move_groups(
    client: Client,
    points: Sequence[RestorePoint],
    mirrors: Sequence[TopicInfo],
    state: LinkState,
    report: Report,
    *,
    is_exact: bool,
    dry_run: bool,
) -> None:
    """Commit the groups of `points` for these mirrors, and add the outcome to `report`.

    With `is_exact`, raise MirrorOperationError instead of warning of a group that cannot be moved.
    """
    by_name = {each.name: each for each in mirrors}
    timeout_s, given = client.request_timeout_s, CopiedOffsets(state, mirrors)
    copied = await commit_groups(
        client, points, by_name, timeout_s=timeout_s, validate_only=dry_run, copied=given
    )
    for error in copied.failed.values():
        if error.retriable or isinstance(error, StaleMirrorVersionError):
            raise error
    failures = [
        f"the offsets of group {name} could not be set: {error.message}"
        for name, error in sorted(copied.failed.items())
    ]
    if is_exact:
        if failures:
            raise MirrorOperationError(
                failures[0], advice="Correct that in the destination, or add the group to `exclude_groups`."
            )
        await _check_active(client, copied, points, mirrors)
    report.warnings += [
        *failures,
        *losses.moved_group_warnings(copied),
        *losses.queue_warnings(copied, points, by_name),
    ]
    groups = {group.group for point in points for group in point.groups}
    report.groups = sorted(groups.difference(copied.active, copied.failed))
    report.active_groups = copied.active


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
    if blocked:
        raise MirrorOperationError(
            f"these groups have members in the destination cluster, so their offsets cannot be set: "
            f"{listed(blocked)}",
            advice="Stop their consumers there, and run the switchover again.",
        )
