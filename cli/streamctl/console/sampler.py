"""Polls the cluster's state every few seconds, so that the console's pages can share the result."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from streamctl.cluster import Cluster
from streamctl.console.snapshot import (
    ALL_GROUPS,
    ALL_TOPICS,
    MIN_INTERVAL_S,
    THE_CLUSTER,
    Reading,
    Snapshot,
    Summarizer,
)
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
from streamctl.reports.listings import readable_groups
from streamctl.reports.problems import passing
from streamctl.reports.queues import describe_queues
from streamctl.reports.tier import read_tier
from streamctl.reports.unseen import unseen_problems
from streamkeep import AtTime, StreamkeepError, TopicPartition
from streamkeep._topics.hidden_topics import hides_topics
from streamkeep.admin.share_groups import is_share_group
from streamkeep.errors import AuthenticationFailedError, AuthorizationFailedError, UnknownGroupError
from streamkeep_common.queues import PROTOCOL_TYPE
from streamkeep_common.topics import is_internal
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

    `error` says why the latest poll failed, or is empty. `is_refused` says whether the cluster was reached
    then, and refused the console's own account.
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
        self.is_refused = False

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
            self.is_refused = isinstance(error, AuthenticationFailedError | AuthorizationFailedError)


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
    denied = await _denied(cluster, state, described.partitions)
    reading = Reading(cluster.client.clock.now_ms() / 1_000, state, leader_replicas(state), denied=denied)
    return await _with_readable_groups(cluster, reading)


async def _denied(cluster: Cluster, state: ClusterState, partitions: int) -> list[str]:
    """Return what the console's account may not describe. The cluster has counted `partitions`."""
    if not state.quorum.cluster_id:  # Its counts then leave out what is hidden.
        return [THE_CLUSTER]
    has_fewer = sum(len(each.partitions) for each in state.topics) < partitions
    # The second look rules out a topic that was deleted between the two answers.
    return [ALL_TOPICS] if has_fewer and await hides_topics(cluster.admin) else []


async def _with_readable_groups(cluster: Cluster, reading: Reading) -> Reading:
    gaps: list[StreamkeepError] = []
    try:
        reading = await _with_groups(replace(cluster, on_gap=gaps.append), reading)
    except StreamkeepError as error:
        gaps.append(error)
    return replace(reading, groups_error=gaps[0].message or str(gaps[0])) if gaps else reading


async def _with_groups(cluster: Cluster, reading: Reading) -> Reading:
    admin = cluster.admin
    listed = await readable_groups(cluster)
    if not listed:
        return reading
    running = [each.group for each in listed if each.members]
    infos = (await admin.describe_groups(running)).succeeded if running else {}
    offsets = await admin.list_group_offsets([each.group for each in listed])
    listed, commits = _still_there(listed, offsets.failed), offsets.succeeded
    described = await describe_queues(
        cluster, [it.group for it in listed if it.protocol_type == PROTOCOL_TYPE]
    )
    queues = {each.queue: [each] for each in described} | _share_queues(listed, described)
    topics = {topic.name: topic for topic in reading.state.topics}
    views = [
        _view(
            infos.get(each.group)
            or GroupInfo(group=each.group, state=each.state, protocol_type=each.protocol_type),
            commits.get(each.group, {}),
            queues.get(each.group, ()),
            topics,
            reading,
        )
        for each in without_share_queues(listed)
    ]
    views = await _without_trailing_markers(cluster, views, reading)
    views = [_in_jobs(each, queues.get(each.info.group)) for each in views]
    reading = _with_unmeasured(replace(reading, groups=views, queues=described), listed, offsets.failed)
    return await _with_overdue(cluster, reading, commits)


async def _with_overdue(cluster: Cluster, reading: Reading, commits: Mapping[str, Commits]) -> Reading:
    measured = [each for each in reading.groups if each.info.group not in reading.unmeasured]
    queues = {each.queue: each for each in reading.queues}
    return replace(reading, overdue=await _overdue(cluster, measured, commits, queues))


def _still_there(listed: Sequence[GroupListing], failed: Mapping[str, StreamkeepError]) -> list[GroupListing]:
    return [each for each in listed if not isinstance(failed.get(each.group), UnknownGroupError)]


def _left_before_a_commit(group: GroupListing) -> list[str]:
    """Return the topics in which no offset shows what waits for a stopped group.

    Links and Connect's workers subscribe to an internal topic only to form a group.
    """
    return [each for each in group.uncommitted_topics if not (group.members or is_internal(each))]


def _with_unmeasured(
    reading: Reading, listed: Sequence[GroupListing], failed: Mapping[str, StreamkeepError]
) -> Reading:
    """Mark the groups whose views may lack partitions. `failed` has those whose offsets were not read."""
    by_name, unmeasured = {each.group: each for each in listed}, {}
    for view in reading.groups:
        listing, topics = by_name[view.info.group], {each.topic for each in view.partitions}
        has_not_begun = not topics.issuperset(_left_before_a_commit(listing))
        may_be_hidden = not topics and bool(reading.denied)
        is_undescribed = bool(listing.members) and not view.info.members
        if listing.group in failed or has_not_begun or may_be_hidden or is_undescribed:
            unmeasured[listing.group] = listing.members
    is_denied = any(isinstance(each, AuthorizationFailedError) for each in failed.values())
    denied = [*reading.denied, ALL_GROUPS] if is_denied else reading.denied
    return replace(reading, unmeasured=unmeasured, denied=denied)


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
    behind = {view.info.group: [each for each in view.partitions if _has_backlog(each)] for view in running}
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


def _has_backlog(partition: PartitionLag) -> bool:
    return bool(partition.lag) and not is_internal(partition.topic)


def _name(lag: PartitionLag) -> TopicPartition:
    return TopicPartition(lag.topic, lag.partition)
