"""Checks, against the source cluster itself, that a switchover would move everything."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Final

from streamkeep.client import Client
from streamkeep.mirror.acls import KnownAcls
from streamkeep.mirror.cluster_source import ClusterSource, source_topic
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.diverged import LogReader
from streamkeep.mirror.matching import Matcher
from streamkeep.mirror.operations import losses
from streamkeep.mirror.operations.plans import MirrorOperationError, listed, partitions_in
from streamkeep.mirror.operations.steps import (
    LINK_ADVICE,
    POLL_S,
    StoredPoints,
    admin_of,
    for_each,
    groups_with_members,
    offsets_of,
)
from streamkeep.mirror.planning import State, acl_changes, acls_of_link
from streamkeep.mirror.source import SourcePartition
from streamkeep.mirror.state import LinkState, read_checkpoints
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.limits import KIB
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint

QUEUE_STATE_BYTES: Final = 1_024 * KIB
"""The largest state of one work queue that a switchover moves whole."""
ACLS_WAIT_S: Final = 10.0


def check_inactive(active: Sequence[str]) -> None:
    """Raise MirrorOperationError if any groups still have members in the source."""
    if active:
        raise MirrorOperationError(
            f"these groups still have members in the source cluster: {listed(active)}",
            advice="Stop their consumers, so that their offsets are final, and run the switchover again.",
        )


def check_not_paused(mirrors: Sequence[TopicInfo], state: LinkState) -> None:
    """Raise MirrorOperationError if an operator has paused the copying of one of the mirrors."""
    if paused := [each.name for each in mirrors if state.control_of(each).is_paused]:
        raise MirrorOperationError(
            f"the link is paused for {listed(paused)}",
            advice="Run `streamctl mirror resume`, or switch over only the other topics with --topic.",
        )


async def final_groups(config: LinkConfig, source: Client, topics: Sequence[TopicInfo]) -> RestorePoint:
    """Return the offsets and queue states of the groups that the link selects, as the source has them now.

    Raises MirrorOperationError if one has members, or is hidden from the caller.
    """
    described = [source_topic(each) for each in topics]
    async with aclosing(ClusterSource(source, config, queue_state_bytes=QUEUE_STATE_BYTES)) as reading:
        # A consumer's last commit precedes its leaving, so only a point after the check is final.
        names = [each.group for each in (await reading.take_point(described)).groups]
        check_inactive(await groups_with_members(source, list(filter(config.selects_group, names))))
        point = await reading.take_point(described)
    if point.hidden_groups:
        raise MirrorOperationError(
            f"the offsets of {point.hidden_groups} of the source's groups cannot be moved, because you may "
            "not describe them",
            advice="Grant `describe` on those groups, or leave them out of the link file's `groups`.",
        )
    selected = [each for each in point.groups if config.selects_group(each.group)]
    check_inactive(await groups_with_members(source, {each.group for each in selected}.difference(names)))
    return RestorePoint(groups=selected)


async def unselected_group_warnings(
    config: LinkConfig, source: Client, topics: Sequence[TopicInfo]
) -> list[str]:
    """Return a warning if the link file leaves out groups that have offsets in these topics."""
    everything = replace(config, groups=("*",), exclude_groups=())
    if tuple(config.groups) == everything.groups and not config.exclude_groups:
        return []
    async with aclosing(ClusterSource(source, everything, queue_state_bytes=0)) as reading:
        point = await reading.take_point([source_topic(each) for each in topics])
    names = (each.group for each in point.groups if everything.selects_group(each.group))
    left = [each for each in names if not config.selects_group(each)]
    return (
        [f"the link file leaves out the groups {listed(left)}, so their offsets do not move"] if left else []
    )


async def leftover_group_warnings(
    config: LinkConfig, source: RestorePoint, destination: Client, mirrors: Sequence[TopicInfo]
) -> list[str]:
    """Return a warning if groups have offsets in the mirrors, but none in the point `source`. The link does
    not repeat deletions, and cannot tell them from groups that have only ever read the mirrors.
    """
    admin, topics = admin_of(destination), {each.name for each in mirrors}
    found = await admin.list_group_offsets(
        each.group for each in await admin.list_groups() if config.selects_group(each.group)
    )
    ours = {
        (group, each.topic)
        for group, offsets in found.items()
        if not isinstance(offsets, StreamkeepError)
        for each in offsets
        if each.topic in topics
    }
    theirs = {(group.group, each.topic) for group in source.groups for each in group.topics}
    return list(losses.leftover_group_warnings({group for group, _ in ours - theirs}))


async def wait_for_acls(
    config: LinkConfig, source: Client, destination: Client, stored: StoredPoints
) -> list[str]:
    """Wait until the link has copied the source's ACLs, and return warnings about those that only the
    destination has. Raises MirrorOperationError if the link does not get there.
    """
    deadline_s = source.clock.monotonic() + ACLS_WAIT_S
    while config.acls:
        theirs, ours = await admin_of(source).list_acls(), await admin_of(destination).list_acls()
        await stored.read()
        added = KnownAcls.of(stored.state.acls).added.intersection(ours)
        promoted = [each.topic for each in stored.state.status.topics if each.state == State.PROMOTED]
        to_add, to_remove = acl_changes(config, theirs, ours, added, promoted)
        if not to_add and not to_remove:
            extra = acls_of_link(config, ours).difference(theirs)
            return list(losses.revoked_acls_warnings(extra, str(config.destination)))
        if source.clock.monotonic() > deadline_s:
            raise MirrorOperationError(
                f"the link has not copied the changes to these ACLs: {listed([*to_add, *to_remove])}",
                advice=LINK_ADVICE,
            )
        await source.clock.sleep(4 * POLL_S)
    return []


async def check_last_batches(
    config: LinkConfig,
    source: Client,
    destination: Client,
    mirrors: Sequence[TopicInfo],
    stored: StoredPoints,
) -> None:
    """Raise MirrorOperationError if a mirror ends with other records than the source has at those offsets."""
    partitions = partitions_in(mirrors)
    ends = await offsets_of(destination, partitions, "latest")
    checkpoints = await read_checkpoints(destination, config.name, stored.state, mirrors)

    async def differs(each: TopicPartition) -> bool:
        matcher = Matcher(reading, logs, SourcePartition(each, partitions[each].mirror.peer_topic_id, ""))
        return ends[each] > checkpoints[each].intact_from and await matcher.agrees_at(ends[each] - 1) is False

    async with aclosing(ClusterSource(source, config)) as reading, aclosing(LogReader(destination)) as logs:
        found = await for_each(source, partitions, differs)
    if diverged := [each for each, is_different in found.items() if is_different]:
        raise MirrorOperationError(
            f"the mirrors of {listed(diverged)} have other records than the source",
            advice=LINK_ADVICE,
        )
