"""Asks a cluster who reads its topics, and how old their unread records are."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.group_health import Commits
from streamctl.reports.groups import assigned_to
from streamctl.reports.listings import readable_groups
from streamctl.reports.problems import EVERY, Problem
from streamctl.reports.queues import describe_queues
from streamctl.reports.retention.notices import notices_of
from streamctl.reports.retention.readers import Leader, Policy, Reader, logs_of
from streamctl.text import seconds_text
from streamkeep import AtTime, StreamkeepError, TopicPartition
from streamkeep.admin.share_groups import is_share_group
from streamkeep.mirror.config import STATE_PREFIX
from streamkeep_common.errors import AuthenticationFailedError, AuthorizationFailedError, UnknownGroupError
from streamkeep_common.queues import PROTOCOL_TYPE as QUEUE_PROTOCOL_TYPE
from streamkeep_common.topics import INTERNAL_PREFIX, PROVISIONAL_METADATA, SCHEDULES_SUFFIX
from streamkeep_common.unread_ages import find_ages

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.broker_pb2 import ListedOffset
    from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
    from streamkeep_proto.v1.groups_pb2 import GroupListing
    from streamkeep_proto.v1.queues_pb2 import QueueInfo

_Lookup = tuple[TopicPartition, int]
_Listed = Mapping[str, "GroupListing"]
_CommitsOrErrors = Mapping[str, Commits | StreamkeepError]
_Found = dict[tuple[str, str], Reader]
"""The readers, by their name and their topic."""


async def retention_notices(
    cluster: Cluster, topics: Sequence[TopicInfo], *, timeout_s: float
) -> list[Problem]:
    """Return the notices about the readers of these topics, or one that says why they were not checked."""
    try:
        async with asyncio.timeout(timeout_s):
            return notices_of(await survey(cluster, topics))
    except AuthenticationFailedError:
        raise
    except StreamkeepError as error:
        return [kinds.RETENTION_UNCHECKED.of_failure(EVERY, error)]
    except TimeoutError:
        reason = f"there was no answer in {seconds_text(timeout_s)}"
        return [kinds.RETENTION_UNCHECKED.of(EVERY, reason=reason)]


async def survey(cluster: Cluster, topics: Sequence[TopicInfo], *, only_named: bool = False) -> list[Reader]:
    """Return the readers that the user may describe, and all names in the topics' `retain_for`."""
    topics = [each for each in topics if each.settings and not each.name.startswith(INTERNAL_PREFIX)]
    if not topics:
        return []
    policies = {each.name: Policy.of(each) for each in topics}
    readers = await _readers(cluster, policies, only_named=only_named)
    visible = [each for each in readers if not each.is_hidden]
    read = {each.policy.topic for each in visible}
    await _add_logs(cluster, visible, [each for each in topics if each.name in read])
    await _confirm_losses(cluster, visible)
    for each in visible:
        each.begin_searches()
    searches = [search for each in visible for search in each.searches()]
    await find_ages(searches, partial(_look_up, cluster), cluster.client.clock.now_ms())
    return readers


async def _readers(cluster: Cluster, policies: Mapping[str, Policy], *, only_named: bool) -> list[Reader]:
    named = {name for each in policies.values() for name in each.named}
    listed = await _possible_readers(cluster, named, only_named=only_named)
    # A name that is not listed is either absent or hidden, and only a request for it tells which.
    commits = await cluster.admin.list_group_offsets(sorted({*listed, *named}))
    for error in commits.failed.values():
        if not isinstance(error, UnknownGroupError | AuthorizationFailedError):
            raise error
    found = {
        (each.name, each.policy.topic): each
        for name, own in commits.succeeded.items()
        if name in listed
        for each in _of_commits(listed[name], own, policies)
    }
    found |= await _without_commits(cluster, listed, commits, policies)
    # A queue knows how many of its jobs wait, so its description replaces what its commits have said.
    queues = [name for name, each in listed.items() if each.protocol_type == QUEUE_PROTOCOL_TYPE]
    for info in await describe_queues(cluster, queues):
        for each in _of_queue(info, _kind(listed[info.queue]), policies):
            found[each.name, each.policy.topic] = each
    _drop_harmless_timers(found, queues, policies)
    _add_named(found, listed, commits, policies)
    return [found[key] for key in sorted(found)]


async def _possible_readers(cluster: Cluster, named: Collection[str], *, only_named: bool) -> _Listed:
    return {
        each.group: each
        for each in await readable_groups(cluster)
        # A link's group only holds its checkpoints in the mirrors, and reads nothing.
        if (each.share_group or each.group) in named
        or not (only_named or each.group.startswith(STATE_PREFIX))
    }


async def _without_commits(
    cluster: Cluster, listed: _Listed, commits: _CommitsOrErrors, policies: Mapping[str, Policy]
) -> _Found:
    """Find the groups that run but have never committed, because they may be stuck on their first record."""
    new = [name for name, it in listed.items() if it.members and _kind(it) == "group" and not commits[name]]
    found: _Found = {}
    for name, group in (await cluster.admin.describe_groups(new)).succeeded.items():
        for topic in {each.topic for each in assigned_to(group)} & policies.keys():
            found[name, topic] = Reader(name, "group", policies[topic])
    return found


def _drop_harmless_timers(found: _Found, queues: Sequence[str], policies: Mapping[str, Policy]) -> None:
    """The timers of periodic jobs wait for long, in a topic that has no tombstones to lose."""
    for queue in queues:
        timers = queue + SCHEDULES_SUFFIX
        if timers in policies and not (policies[timers].named or "retention_ms" in policies[timers].ages_ms):
            found.pop((timers, timers), None)


def _add_named(
    found: _Found, listed: _Listed, commits: _CommitsOrErrors, policies: Mapping[str, Policy]
) -> None:
    """Add each name in `retain_for` that was not found reading its topic: it may be absent or hidden."""
    for policy in policies.values():
        for name in policy.named:
            kind = _kind(listed[name]) if name in listed else ""
            is_hidden = isinstance(commits[name], AuthorizationFailedError)
            found.setdefault((name, policy.topic), Reader(name, kind, policy, is_hidden=is_hidden))


def _kind(group: GroupListing) -> str:
    if group.share_group or is_share_group(group):
        return "share group"
    return "queue" if group.protocol_type == QUEUE_PROTOCOL_TYPE else "group"


def _of_queue(info: QueueInfo, kind: str, policies: Mapping[str, Policy]) -> Iterator[Reader]:
    """Yield the queue as a reader of its topic, and of its dead-letter topic."""
    name = info.definition.share_group or info.queue
    if info.partitions and (policy := policies.get(info.definition.topic)):
        offsets = {each.partition: each.start_offset for each in info.partitions}
        count = None if info.is_incomplete else sum(each.lag for each in info.partitions)
        yield Reader(name, kind, policy, offsets, count, info.expired)
    letters = policies.get(info.definition.dead_letters)
    if letters and info.HasField("letters_start_offset"):
        yield Reader(name, kind, letters, {0: info.letters_start_offset}, has_dead_letters=True)


def _of_commits(group: GroupListing, commits: Commits, policies: Mapping[str, Policy]) -> Iterator[Reader]:
    readers: dict[str, Reader] = {}
    name, kind = group.share_group or group.group, _kind(group)
    for (topic, number), commit in commits.items():
        # A provisional commit says nothing of the group's progress, but makes it a known reader.
        is_provisional = commit.metadata == PROVISIONAL_METADATA
        if topic not in policies or (is_provisional and not policies[topic].unset):
            continue
        if topic not in readers:
            readers[topic] = Reader(
                name, kind, policies[topic], is_stopped=kind == "group" and not group.members
            )
        if not is_provisional:
            readers[topic].offsets[number] = commit.offset
    for topic in (set(group.uncommitted_topics) & policies.keys()) - readers.keys():
        if policies[topic].unset:
            readers[topic] = Reader(name, kind, policies[topic], is_stopped=True)
    yield from readers.values()


async def _add_logs(cluster: Cluster, readers: Sequence[Reader], topics: Sequence[TopicInfo]) -> None:
    """Ask for the logs after the offsets, so that a commit in between does not seem to be beyond the end."""
    leaders = await _leaders(cluster, topics)
    logs = {each.name: logs_of(each, leaders, cluster.client.clock.now_ms()) for each in topics}
    for reader in readers:
        reader.logs = logs[reader.policy.topic]
    behind = sorted({name for each in readers for name in each.positions()})
    ends = await cluster.admin.list_offsets(dict.fromkeys(behind, "latest"), skip_markers=True)
    for name, end in ends.items():
        log = logs[name.topic].pop(name)
        if not isinstance(end, StreamkeepError):
            logs[name.topic][name] = log._replace(end=min(log.end, end.offset))


async def _confirm_losses(cluster: Cluster, readers: Sequence[Reader]) -> None:
    """Ask for the offsets again: Streams deletes what it has committed, and may have done both meanwhile."""
    groups = [each for each in readers if each.kind == "group" and each.missed()]
    if not groups:
        return
    commits = (await cluster.admin.list_group_offsets(sorted({each.name for each in groups}))).succeeded
    for group in groups:
        for name in group.missed():
            commit = commits.get(group.name, {}).get(name)
            if commit and commit.metadata != PROVISIONAL_METADATA:
                group.offsets[name.partition] = min(commit.offset, group.logs[name].start)


async def _leaders(cluster: Cluster, topics: Sequence[TopicInfo]) -> dict[TopicPartition, Leader]:
    """Describe the leaders that answer, each with the starts of the replicas that could take over."""
    led = {TopicPartition(it.name, each.partition): each for it in topics for each in it.partitions}
    brokers = sorted({broker for each in led.values() if each.leader for broker in each.isr})
    dirs = (await cluster.admin.describe_all_log_dirs(brokers)).succeeded if brokers else {}
    starts: defaultdict[TopicPartition, dict[int, int]] = defaultdict(dict)
    leaders = {}
    for broker, directories in dirs.items():
        for directory, replica in ((each, it) for each in directories for it in each.replicas):
            name = TopicPartition(replica.topic, replica.partition)
            if name in led and broker in led[name].isr:
                starts[name][broker] = replica.log_start_offset
                if broker == led[name].leader:
                    leaders[name] = Leader(replica, directory, starts[name])
    return leaders


async def _look_up(cluster: Cluster, lookups: Collection[_Lookup]) -> dict[_Lookup, ListedOffset]:
    """Make the lookups in as few calls as possible. A call takes one time for each partition."""
    calls: defaultdict[int, dict[tuple[str, int], AtTime]] = defaultdict(dict)
    counts: Counter[TopicPartition] = Counter()
    for name, time_ms in lookups:
        calls[counts[name]][name] = AtTime(time_ms)
        counts[name] += 1
    return {
        (name, questions[name].timestamp_ms): found
        for questions in calls.values()
        for name, found in (await cluster.admin.list_offsets(questions)).succeeded.items()
    }
