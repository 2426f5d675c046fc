"""Finds the consumer groups that fall behind or are stuck. The console judges groups by the same rules."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from streamctl.reports import health_kinds as kinds
from streamctl.reports.collecting_sinks import SINK_GROUP_PREFIX, is_collecting
from streamctl.reports.denials import first_names
from streamctl.reports.groups import assigned_to, gaps_in, unit_of
from streamctl.reports.listings import readable_groups
from streamctl.reports.problems import EVERY, Problem
from streamctl.reports.queues import describe_queues
from streamctl.text import counted, seconds_text
from streamkeep import AtTime, CommittedOffset, StreamkeepError, TopicPartition
from streamkeep.admin.queues import unfinished_jobs
from streamkeep.admin.share_groups import is_share_group
from streamkeep_common.errors import AuthorizationFailedError, UnknownGroupError
from streamkeep_common.offset_gaps import count_outside
from streamkeep_common.queues import PROTOCOL_TYPE as QUEUE_PROTOCOL_TYPE
from streamkeep_common.topics import is_internal

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.groups_pb2 import GroupInfo
    from streamkeep_proto.v1.queues_pb2 import QueueInfo

BEHIND_MS = 60_000
"""A consumer group is reported as behind once its oldest unread record is this old."""
STUCK_MS = 60_000
"""A group that is behind is stuck once a member has been busy, or nothing was committed, for this long."""
SAMPLE_INTERVAL_S = 1.0
NEVER_COMMITTED = "has never committed an offset"
"""The obstacle of a group whose lag may mean nothing, because some consumers keep their own positions."""

Commits = Mapping[TopicPartition, CommittedOffset]


class Lag(NamedTuple):
    """A group's lag in records, and whether any of those records is older than `BEHIND_MS`.

    `obstacle` is the result of `obstacle_of`.
    """

    records: int
    is_behind: bool
    obstacle: str = ""
    unit: str = "record"


async def group_problems(cluster: Cluster) -> list[Problem]:
    """Return the consumer groups that are over a minute behind, and are stuck or lose ground.

    Empty groups are skipped, because they may be stopped on purpose. If any group is behind, this takes an
    extra second to sample the lag again.
    """
    try:
        before, denied = await _lags(cluster), await _denied_groups(cluster)
        if not any(lag.is_behind for lag in before.values()):
            return denied
        await asyncio.sleep(SAMPLE_INTERVAL_S)
        return [*falling_behind(before, await _lags(cluster)), *denied]
    except StreamkeepError as error:
        return [kinds.GROUPS_UNCHECKED.of("all", reason=error.message or error)]


async def _denied_groups(cluster: Cluster) -> list[Problem]:
    """Warn of the groups that the user may list but not describe, which every check of readers leaves out."""
    listed = [it.group for it in await readable_groups(cluster) if it.protocol_type != QUEUE_PROTOCOL_TYPE]
    described = (await cluster.admin.describe_groups(listed)).failed if listed else {}
    denied = sorted(name for name, error in described.items() if isinstance(error, AuthorizationFailedError))
    if not denied:
        return []
    return [kinds.CHECK_DENIED["group"].of(EVERY, reason=f"you may not describe {first_names(denied)}")]


class _Bounds(NamedTuple):
    """The offsets of the partitions whose leaders have answered. `recent` is as in `lag_of`."""

    starts: Mapping[TopicPartition, int]
    ends: Mapping[TopicPartition, int]
    recent: Mapping[TopicPartition, int]


async def _lags(cluster: Cluster) -> dict[str, Lag]:
    names = await _running_groups(cluster)
    if not names:
        return {}
    infos, commits = await _describe(cluster, names)
    read = {name: (*assigned_to(infos[name]), *commits[name]) for name in infos if name in commits}
    # Connect's workers of 0.8.0 have left an offset in an internal topic, which never advances.
    partitions = {each for own in read.values() for each in own if not is_internal(each.topic)}
    now_ms = cluster.client.clock.now_ms()
    bounds = await _bounds(cluster, partitions, since=AtTime(now_ms - BEHIND_MS))
    queue_names = [name for name in read if infos[name].protocol_type == QUEUE_PROTOCOL_TYPE]
    queues = {each.queue: each for each in await describe_queues(cluster, queue_names)}
    lags = {}
    for name, own in read.items():
        lag = await _confirmed_lag(cluster, name, own, commits[name], bounds=bounds, queue=queues.get(name))
        lags[name] = lag._replace(
            obstacle=obstacle_of(infos[name], commits[name], now_ms), unit=unit_of(infos[name])
        )
    return lags


async def _running_groups(cluster: Cluster) -> list[str]:
    listed = await readable_groups(cluster)
    running = {each.group for each in listed if each.members}
    # A share group is judged by its queues, which have no workers while its consumers do not poll.
    return [it.group for it in listed if (it.share_group or it.group) in running and not is_share_group(it)]


async def _describe(
    cluster: Cluster, names: Sequence[str]
) -> tuple[Mapping[str, GroupInfo], Mapping[str, Commits]]:
    """Leave out the groups that were deleted meanwhile, and those that `_denied_groups` reports."""
    admin = cluster.admin
    described, committed = await asyncio.gather(admin.describe_groups(names), admin.list_group_offsets(names))
    for error in (*described.failed.values(), *committed.failed.values()):
        if not isinstance(error, UnknownGroupError | AuthorizationFailedError):
            raise error
    return described.succeeded, committed.succeeded


async def _bounds(cluster: Cluster, partitions: Collection[TopicPartition], *, since: AtTime) -> _Bounds:
    found = await asyncio.gather(
        cluster.admin.list_offsets(dict.fromkeys(partitions, "earliest")),
        cluster.admin.list_offsets(dict.fromkeys(partitions, "latest"), skip_markers=True),
        cluster.admin.list_offsets(dict.fromkeys(partitions, since)),
    )
    starts, ends, recent = ({each: at.offset for each, at in one.succeeded.items()} for one in found)
    return _Bounds(starts, ends, recent)


async def _confirmed_lag(
    cluster: Cluster,
    name: str,
    partitions: Sequence[TopicPartition],
    commits: Commits,
    *,
    bounds: _Bounds,
    queue: QueueInfo | None,
) -> Lag:
    """Return a group's lag. If it seems to be behind, first rule out the two harmless causes of that."""
    starts, ends, recent = bounds
    offsets = {each: commit.offset for each, commit in commits.items()}
    positions = {each: max(starts[each], offsets.get(each, 0)) for each in partitions if each in starts}
    lag = lag_of(positions, ends, recent, queue)
    if lag.is_behind:  # Gaps only lessen a lag, so a calm cluster is not asked for them.
        gaps = gaps_in(await cluster.admin.describe_topics(sorted({each.topic for each in positions})))
        lag = lag_of(positions, ends, recent, queue, gaps)
    if lag.is_behind and await is_collecting(cluster, name, commits, positions, ends):
        return lag._replace(is_behind=False)
    return lag


def lag_of(
    positions: Mapping[TopicPartition, int],
    ends: Mapping[TopicPartition, int],
    recent: Mapping[TopicPartition, int],
    queue: QueueInfo | None = None,
    gaps: Mapping[TopicPartition, Sequence[range]] | None = None,
) -> Lag:
    """Compute a group's lag, and whether any of its unread records is more than a minute old.

    `positions` has the first unread offset of each partition, which is the log's start if nothing is
    committed. `recent` has each partition's first offset written in the last minute, or -1 if there is none.
    Partitions whose leaders did not respond are skipped, because they are reported separately. So are the
    `gaps` that failovers and restores have left in the offsets.

    The lag of a `queue` is its unfinished jobs. If the oldest waits for its due time, the positions stay at
    that job, and the queue is behind if its backlog exceeds the last minute's records.
    """
    if queue is not None and queue.pace.held_back:  # The queue's own notice says why its jobs wait.
        return Lag(queue.pace.held_back, is_behind=False)
    known = {each: offset for each, offset in positions.items() if each in ends and each in recent}
    if queue is not None and _waits_for_later_job(queue):
        recent_count = sum(ends[each] - recent[each] for each in known if recent[each] >= 0)
        return Lag(unfinished_jobs(queue), queue.backlog - queue.undecided > recent_count)

    def unread_before(each: TopicPartition, end: int) -> int:
        return count_outside((gaps or {}).get(each, ()), known[each], end, end_offset=ends[each])

    return Lag(
        sum(unread_before(each, ends[each]) for each in known) if queue is None else unfinished_jobs(queue),
        any(unread_before(each, recent[each] if recent[each] >= 0 else ends[each]) for each in known),
    )


def _waits_for_later_job(queue: QueueInfo) -> bool:
    oldest = queue.oldest
    return bool(queue.next_due_ms) and not (oldest.member_id or oldest.failures or oldest.losses)


def obstacle_of(info: GroupInfo, commits: Commits, now_ms: int) -> str:
    """Return why a group that is behind counts as stuck, or "" if nothing suggests that it is."""
    if (
        info.group.startswith(SINK_GROUP_PREFIX)  # A sink reports its own stalls.
        or info.protocol_type == QUEUE_PROTOCOL_TYPE
        or is_share_group(info)
    ):
        return ""
    if not commits:
        return NEVER_COMMITTED
    if (busy_ms := max((each.processing_ms for each in info.members), default=0)) >= STUCK_MS:
        return f"has a member that has been busy with the same records for {seconds_text(busy_ms / 1_000)}"
    last_ms = max(each.commit_time_ms for each in commits.values())
    is_still = last_ms and now_ms - last_ms >= STUCK_MS
    return f"has committed nothing for {seconds_text((now_ms - last_ms) / 1_000)}" if is_still else ""


def falling_behind(before: Mapping[str, Lag], after: Mapping[str, Lag]) -> Iterator[Problem]:
    """Yield a problem for each group that is behind and has more lag in the second sample, and a notice for
    each other group that is behind and stuck.
    """
    for name, lag in after.items():
        more, left = lag.records - before.get(name, lag).records, counted(lag.records, lag.unit)
        why = f", and {lag.obstacle}" if lag.obstacle else ""
        if lag.is_behind and more > 0 and lag.obstacle != NEVER_COMMITTED:
            rate = round(more / SAMPLE_INTERVAL_S)
            yield kinds.GROUP_FALLING_BEHIND.of(name, amount=left, rate=rate, obstacle=why)
        elif lag.is_behind and lag.obstacle:
            yield kinds.GROUP_STUCK.of(name, amount=left, obstacle=why)
