"""Polls the cluster's state every few seconds, so that the console's pages can share the result."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from streamctl.cluster import Cluster
from streamctl.console.snapshot import MIN_INTERVAL_S, Reading, Snapshot, Summarizer
from streamctl.errors import error_text
from streamctl.reports.collecting_sinks import is_collecting
from streamctl.reports.group_health import BEHIND_MS, Commits, lag_of, obstacle_of
from streamctl.reports.groups import (
    GroupView,
    PartitionLag,
    assigned_to,
    gaps_in,
    queue_view,
    share_lags,
    sparse_end_of,
    without_share_queues,
)
from streamctl.reports.health import ClusterState, broker_loads, leader_replicas
from streamctl.reports.problems import passing
from streamctl.reports.queues import describe_queues
from streamctl.reports.tier import read_tier
from streamctl.reports.unseen import unseen_problems
from streamkeep import AtTime, StreamkeepError, TopicPartition
from streamkeep.admin.share_groups import is_share_group
from streamkeep.errors import AuthorizationFailedError
from streamkeep_common.queues import PROTOCOL_TYPE
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.groups_pb2 import GroupInfo, GroupListing
from streamkeep_proto.v1.queues_pb2 import QueueInfo
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse

INTERVAL_S = 5.0
MAX_PAUSE_S = 30.0
_PAUSE_FACTOR = 9
"""The ratio of the pause after a poll to the poll's duration, which limits the load on a large cluster.

The pause never exceeds MAX_PAUSE_S.
"""
_REFRESH_TIMEOUT_S = 3.0


class Sampler:
    """Polls the cluster's state to keep `snapshot` and `history` up to date.

    `error` says why the latest poll failed, or is empty.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._clock = cluster.client.clock
        self._summarizer = Summarizer()
        self._is_wanted = asyncio.Event()
        self._next_round_done = asyncio.Event()
        self.history = self._summarizer.history
        self.snapshot: Snapshot | None = None
        self.error = ""

    async def run(self) -> None:
        """Poll the cluster repeatedly until cancelled.

        Call `sample` once beforehand. The first poll here follows it quickly, because rates need two samples.
        """
        pause_s = MIN_INTERVAL_S
        while True:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._is_wanted.wait(), pause_s)
            done, self._next_round_done = self._next_round_done, asyncio.Event()
            self._is_wanted.clear()
            began_s = self._clock.monotonic()
            await self.sample()
            done.set()
            took_s = self._clock.monotonic() - began_s
            pause_s = max(INTERVAL_S - took_s, min(took_s * _PAUSE_FACTOR, MAX_PAUSE_S))
            if self.error or self.snapshot is None or passing(self.snapshot.problems):
                pause_s = INTERVAL_S  # The poll may have been slow because it waited for a failed server.

    async def refresh(self) -> None:
        """Poll now and wait briefly for the result, so that the next page shows a user's change."""
        self._is_wanted.set()
        with suppress(TimeoutError):
            await asyncio.wait_for(self._next_round_done.wait(), _REFRESH_TIMEOUT_S)

    async def sample(self) -> None:
        """Poll the cluster once, and update `snapshot` and `history`."""
        try:
            self.snapshot, self.error = self._summarizer.add(await _read(self._cluster)), ""
        except StreamkeepError as error:
            self._summarizer.interrupt()
            self.error = error.message or error_text(error)


async def _read(cluster: Cluster) -> Reading:
    admin = cluster.admin
    described = await admin.describe_cluster()
    topics = await admin.describe_topics()
    try:
        quorum = await cluster.quorum()
    except AuthorizationFailedError:
        quorum = DescribeQuorumResponse()
    alive = [broker.broker_id for broker in described.brokers if not broker.fenced]
    dirs = await admin.describe_all_log_dirs(alive) if alive else {}
    responding = [broker for broker, each in dirs.items() if not isinstance(each, StreamkeepError)]
    loads = await broker_loads(cluster, responding if quorum.cluster_id else [])
    tier = await read_tier(cluster) if quorum.cluster_id else None
    unseen = await unseen_problems(
        cluster, described, quorum, topics, responding if quorum.cluster_id else []
    )
    state = ClusterState(quorum, described.brokers, topics, dirs, loads, tier, unseen)
    reading = Reading(cluster.client.clock.now_ms() / 1_000, state, leader_replicas(state))
    try:
        return await _with_groups(cluster, reading)
    except StreamkeepError as error:
        return replace(reading, groups_error=error.message or str(error))


async def _with_groups(cluster: Cluster, reading: Reading) -> Reading:
    admin = cluster.admin
    listed = await admin.list_groups()
    if not listed:
        return reading
    running = [each.group for each in listed if each.members]
    infos = (await admin.describe_groups(running)).succeeded if running else {}
    commits = (await admin.list_group_offsets([each.group for each in listed])).succeeded
    described = await describe_queues(
        cluster, [it.group for it in listed if it.protocol_type == PROTOCOL_TYPE]
    )
    queues = {each.queue: [each] for each in described} | _share_queues(listed, described)
    topics = {topic.name: topic for topic in reading.state.topics}
    views = [
        _view(
            infos.get(each.group)
            or GroupInfo(group=each.group, state=each.state, protocol_type=each.protocol_type),
            offsets,
            queues.get(each.group, ()),
            topics,
            reading,
        )
        for each in without_share_queues(listed)
        if (offsets := commits.get(each.group)) is not None
    ]
    views = await _without_trailing_markers(cluster, views, reading)
    views = [_in_jobs(each, queues.get(each.info.group)) for each in views]
    overdue = await _overdue(cluster, views, commits, {each.queue: each for each in described})
    return replace(reading, groups=views, overdue=overdue, queues=described)


def _in_jobs(view: GroupView, queues: Sequence[QueueInfo] | None) -> GroupView:
    """Count only the unfinished records of a queue or a share group. Other groups have no `queues`."""
    if view.info.protocol_type == PROTOCOL_TYPE and queues:
        return queue_view(view.info, view.partitions, queues[0])
    if view.info.protocol_type == PROTOCOL_TYPE or queues is not None:
        return GroupView(view.info, share_lags(view.partitions, queues or ()))
    return view


def _share_queues(
    listed: Sequence[GroupListing], described: Sequence[QueueInfo]
) -> dict[str, list[QueueInfo]]:
    """Return the queues of each share group."""
    queues: dict[str, list[QueueInfo]] = {each.group: [] for each in listed if is_share_group(each)}
    for info in described:
        if info.definition.share_group in queues:
            queues[info.definition.share_group].append(info)
    return queues


def _view(
    info: GroupInfo,
    commits: Commits,
    queues: Sequence[QueueInfo],
    described: Mapping[str, TopicInfo],
    reading: Reading,
) -> GroupView:
    """Compute a group's lag from its committed offsets and the partition leaders' offsets.

    Like `describe_group`, this covers all partitions of the topics that the group reads, or has committed
    offsets or a queue for.
    """
    topics = {each.topic for each in (*assigned_to(info), *commits)} | {it.definition.topic for it in queues}
    lags = []
    for topic in sorted(topics & described.keys()):
        gaps = gaps_in([described[topic]])
        for name in (TopicPartition(topic, number) for number in range(len(described[topic].partitions))):
            commit, leader = commits.get(name), reading.leaders.get(name)
            start, end = (None, None) if leader is None else (leader.log_start_offset, leader.high_watermark)
            committed = None if commit is None else commit.offset
            lag = PartitionLag(*name, None, committed, start, end, gaps=gaps.get(name, ()))
            lags.append(replace(lag, sparse_end=sparse_end_of(described[topic], leader, end or 0)))
    return GroupView(info, lags)


async def _without_trailing_markers(
    cluster: Cluster, views: Sequence[GroupView], reading: Reading
) -> list[GroupView]:
    """Exclude the transaction markers at the end of each partition from the lag."""
    behind = {
        TopicPartition(each.topic, each.partition) for view in views for each in view.partitions if each.lag
    }
    marked = [name for name in behind if reading.leaders[name].markers_end]
    ends = (await cluster.admin.list_offsets(dict.fromkeys(marked, "latest"), skip_markers=True)).succeeded

    def corrected(lag: PartitionLag) -> PartitionLag:
        end = ends.get(TopicPartition(lag.topic, lag.partition))
        return lag if end is None else replace(lag, trailing_markers=max(0, (lag.end or 0) - end.offset))

    return [GroupView(view.info, [corrected(each) for each in view.partitions]) for view in views]


async def _overdue(
    cluster: Cluster,
    views: Sequence[GroupView],
    commits: Mapping[str, Commits],
    queues: Mapping[str, QueueInfo],
) -> dict[str, str]:
    """Return the groups with members and with unread records older than a minute, and the obstacle of each.

    Records whose age cannot be looked up count as old.
    """
    running = [view for view in views if view.info.members and view.lag]
    behind = {view.info.group: [each for each in view.partitions if each.lag] for view in running}
    ends = {_name(each): (each.end or 0) - each.trailing_markers for own in behind.values() for each in own}
    since = AtTime((now_ms := cluster.client.clock.now_ms()) - BEHIND_MS)
    found = (await cluster.admin.list_offsets(dict.fromkeys(ends, since))).succeeded
    recent = {name: found[name].offset if name in found else -1 for name in ends}

    async def is_behind(group: str) -> bool:
        positions = {_name(each): max(each.earliest or 0, each.committed or 0) for each in behind[group]}
        gaps = {_name(each): each.gaps for each in behind[group]}
        if not lag_of(positions, ends, recent, queues.get(group), gaps).is_behind:
            return False
        return not await is_collecting(cluster, group, commits[group], positions, ends)

    return {
        view.info.group: obstacle_of(view.info, commits[view.info.group], now_ms)
        for view in running
        if await is_behind(view.info.group)
    }


def _name(lag: PartitionLag) -> TopicPartition:
    return TopicPartition(lag.topic, lag.partition)
