"""Finds the Streams applications that should be running, but are not, while their input waits.

It only describes groups and topics, so that the role `monitor` can make the check.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from shlex import quote
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.group_health import Commits
from streamctl.reports.groups import gaps_in
from streamctl.reports.listings import readable_groups
from streamctl.reports.problems import Problem
from streamctl.text import counted
from streamkeep import CommittedOffset, TopicPartition
from streamkeep.streams.engine.offset_metadata import own_metadata
from streamkeep_common.offset_gaps import count_outside
from streamkeep_common.topics import about_topic
from streamkeep_proto.v1.metadata_pb2 import TOPIC_WRITABLE

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.groups_pb2 import GroupListing

STOPPED_MS = 60_000
"""An application that has had no process for less than this is probably being restarted."""


def is_stopped_service(group: GroupListing, commits: Collection[CommittedOffset], now_ms: int) -> bool:
    """Return whether the application has had no process for a while, although its last run had no end.

    A restored group has never had a member, so it counts from its last commit.
    """
    since_ms = max([group.empty_since_ms, *(each.commit_time_ms for each in commits)])
    if group.members or now_ms - since_ms < STOPPED_MS:
        return False
    own = [(each.commit_time_ms, found) for each in commits if (found := own_metadata(each)) is not None]
    return not (own and max(own, key=lambda each: each[0])[1].is_bounded)


async def stopped_applications(cluster: Cluster, commits: Mapping[str, Commits]) -> list[Problem]:
    """Return a warning for each application that has died. `commits` has the offsets of each, by its name."""
    now_ms = cluster.client.clock.now_ms()
    groups = [
        each
        for each in await readable_groups(cluster)
        if each.group in commits and is_stopped_service(each, commits[each.group].values(), now_ms)
    ]
    unread = await asyncio.gather(*(_unread(cluster, each, commits[each.group]) for each in groups))
    return [
        kinds.APPLICATION_STOPPED.of(each.group, amount=counted(count, "record"), quoted=quote(each.group))
        for each, count in zip(groups, unread, strict=True)
        if count
    ]


async def _unread(cluster: Cluster, group: GroupListing, commits: Commits) -> int:
    """Count the records that wait for an application. None do on a standby, where it cannot run.

    Partitions whose leaders do not answer are left out, because they are reported separately.
    """
    admin, inputs = cluster.admin, {*group.uncommitted_topics, *(each.topic for each in commits)}
    about, *topics = await admin.describe_topics([about_topic(group.group), *sorted(inputs)])
    if about.mirror.state != TOPIC_WRITABLE:
        return 0
    partitions = [TopicPartition(topic.name, each.partition) for topic in topics for each in topic.partitions]
    starts, ends = await asyncio.gather(
        admin.list_offsets(dict.fromkeys(partitions, "earliest")),
        admin.list_offsets(dict.fromkeys(partitions, "latest"), skip_markers=True),
    )
    gaps, firsts, count = gaps_in(topics), starts.succeeded, 0
    for each, end in ends.succeeded.items():
        if each in firsts:
            position = max(firsts[each].offset, commits[each].offset if each in commits else 0)
            count += count_outside(gaps.get(each, ()), position, end.offset, end_offset=end.offset)
    return count
