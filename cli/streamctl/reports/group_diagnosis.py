"""Diagnoses why a consumer group is stuck or slow."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from importlib.util import find_spec

from streamctl.cluster import Cluster
from streamctl.reports.collecting_sinks import SINK_GROUP_PREFIX
from streamctl.reports.denials import may_be_readable
from streamctl.reports.groups import GroupView, describe_group, member_names, partitions_of, unit_of
from streamctl.reports.problems import Cause
from streamctl.reports.queues import visible_queues
from streamctl.reports.share_groups import queue_problems
from streamctl.text import counted, seconds_text
from streamkeep import StreamkeepError, TopicPartition
from streamkeep.admin.share_groups import is_share_group
from streamkeep.admin.transactions import OpenTransaction
from streamkeep.connect.control.topics import CONTROL_TOPIC
from streamkeep_common.queues import PROTOCOL_TYPE as QUEUE_PROTOCOL_TYPE
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_proto.v1.groups_pb2 import (
    CLOSED_BY_PROGRAM,
    DISCONNECTED,
    GROUP_ASSIGNING,
    GROUP_STABLE,
    MISSED_REBALANCE,
    REPLACED,
    SILENT,
    STOPPED_PROCESSING,
    Departure,
    MemberInfo,
)

BUSY_S = 10.0
"""A member is reported if it has been processing the same records for this long."""
SILENT_S = 5.0
"""An SDK group member is reported as silent after this long without a heartbeat.

Kafka clients are reported after half their session timeout instead.
"""
WAIT_S = 1.0
"""A member is reported if it has delayed a rebalance, or the release of a revoked partition, for this long.
"""
OPEN_S = 1.0
"""A transaction is reported if it has been open for this long."""
UNCOMMITTED_S = 60.0
"""A Kafka client with unread records is reported if its last commit is this old."""
RECENT_S = 600.0
"""Members that left longer ago than this are not reported."""

_DEPARTURE_REASONS = {
    CLOSED_BY_PROGRAM: "the application closed the consumer",
    STOPPED_PROCESSING: "it processed the same records for longer than max_processing_ms",
    SILENT: "its session timed out",
    DISCONNECTED: "its connection was lost",
    REPLACED: "a newer process replaced it",
    MISSED_REBALANCE: "it did not take part in a rebalance within max.poll.interval.ms",
}


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """A consumer group, and the problems that may be slowing it down or blocking it.

    The `kind` of each cause is members, processing, partitions, leader, rebalance, retention, topics,
    transaction, connector or, for a queue or a share group, queue.
    """

    group: GroupView
    causes: Sequence[Cause]

    def summary(self) -> str:
        """Summarize the diagnosis in one sentence."""
        left = ("up to " if self.group.is_bound else "") + counted(self.group.lag, unit_of(self.group.info))
        if not self.group.is_measured:
            left = f"an unknown number of {unit_of(self.group.info)}s"
        if self.causes:
            return f"{left.capitalize()} left to read; {counted(len(self.causes), 'problem')} found."
        if self.group.whole_lag != 0:
            return f"No problems found; {left} left to read."
        if self.group.info.HasField("classic") and self.group.info.protocol_type != "consumer":
            return "No problems found."
        return "The group has read all records."

    def fields(self) -> dict[str, object]:
        """Return the JSON fields for `group explain`."""
        return {
            "group": self.group.info.group,
            "lag": self.group.whole_lag,
            "causes": [asdict(each) for each in self.causes],
        }


async def diagnose_group(cluster: Cluster, name: str) -> Diagnosis:
    """Diagnose a group. Raises CommandError if it does not exist."""
    view = await describe_group(cluster, name)
    behind = [(each.topic, each.partition) for each in view.partitions if each.lag]
    try:
        transactions = await cluster.admin.list_open_transactions(behind)
    except StreamkeepError as error:
        cluster.warn(f"Could not check for open transactions: {error}")
        transactions = []
    queues = await visible_queues(cluster, [name] if view.info.protocol_type == QUEUE_PROTOCOL_TYPE else [])
    now_ms = RealClock().now_ms()
    found = [*causes(view, now_ms, transactions), *queue_problems(queues, now_ms)]
    return Diagnosis(view, [*await _of_sink(cluster, name), *found])


async def _of_sink(cluster: Cluster, group: str) -> list[Cause]:
    """Report the error of the connector that reads through this group, if the user may see it."""
    if not (group.startswith(SINK_GROUP_PREFIX) and find_spec("msgspec")):
        return []
    from streamctl.reports.connectors import list_connectors

    try:
        connectors = await list_connectors(cluster) if await may_be_readable(cluster, CONTROL_TOPIC) else []
    except StreamkeepError as error:
        cluster.warn(f"Could not check the group's connector: {error}")
        return []
    found = []
    for sink in (it for it in connectors if it.entry.definition.group == group and not it.is_healthy):
        reasons = (each.status.error.splitlines()[0] for each in sink.tasks if each.status.error)
        why = f": {reason}" if (reason := next(reasons, "").rstrip(".")) else ""
        found.append(Cause("connector", sink.name, f"is {sink.state}{why}"))
    return found


def causes(view: GroupView, now_ms: int, transactions: Sequence[OpenTransaction] = ()) -> list[Cause]:
    """Return the problems that may be slowing a consumer group down or blocking it, if there are any."""
    return [
        *_of_members(view, now_ms),
        *_of_processing(view),
        *_of_commits(view, now_ms),
        *_of_rebalance(view),
        *_of_classic_rebalance(view),
        *_of_leaders(view),
        *_of_transactions(view, transactions, now_ms),
        *_of_retention(view),
        *_of_topics(view),
        *_of_idle_members(view),
        *queue_problems(view.queues, now_ms),
    ]


def _of_members(view: GroupView, now_ms: int) -> Iterator[Cause]:
    info = view.info
    is_kafka = info.HasField("classic") or is_share_group(info)
    for member in info.members:
        limit_ms = member.session_timeout_ms / 2 if is_kafka else SILENT_S * 1_000
        if member.silent_ms >= limit_ms:
            timeout = seconds_text(member.session_timeout_ms / 1_000)
            yield Cause(
                "members",
                _name(member),
                f"has sent no heartbeat for {_duration(member.silent_ms)}; its partitions are "
                f"reassigned after {timeout}",
            )
    if not info.members:
        last = f"; {_departure_text(info.departures[0], now_ms)}" if info.departures else ""
        yield Cause("members", info.group, f"the group has no members{last}")
        return
    for departure in info.departures:
        is_recent = now_ms - departure.time_ms < RECENT_S * 1_000
        if is_recent and departure.reason in (STOPPED_PROCESSING, SILENT, MISSED_REBALANCE):
            yield Cause("members", info.group, _departure_text(departure, now_ms))
            return


def _departure_text(departure: Departure, now_ms: int) -> str:
    who = departure.instance_id or departure.client_id or departure.member_id
    why = _DEPARTURE_REASONS.get(departure.reason, "the reason is unknown")
    return f"{who} left {_duration(now_ms - departure.time_ms)} ago: {why}"


def _of_processing(view: GroupView) -> Iterator[Cause]:
    for member in view.info.members:
        if member.processing_ms < BUSY_S * 1_000:
            continue
        until = ""
        if member.max_processing_ms:
            until = f"; after {_duration(member.max_processing_ms)} it leaves the group"
        yield Cause(
            "processing",
            _name(member),
            f"has been busy with the same records for {_duration(member.processing_ms)}{until}",
        )


def _of_commits(view: GroupView, now_ms: int) -> Iterator[Cause]:
    """Report the Kafka clients that have unread records and do not commit. They never report being busy."""
    if not view.info.HasField("classic") or view.info.state != GROUP_STABLE:
        return
    for member in view.info.members:
        own = [each for each in view.partitions if each.member == member.member_id]
        last_ms = max((each.commit_time_ms for each in own), default=0)
        behind = [TopicPartition(each.topic, each.partition) for each in own if each.lag]
        if behind and last_ms and now_ms - last_ms >= UNCOMMITTED_S * 1_000:
            yield Cause(
                "processing",
                _name(member),
                f"has committed nothing for {_duration(now_ms - last_ms)}, with records left in "
                f"{_partitions_text(behind)}; unless they have just arrived, it is stuck on one of them",
            )


def _of_rebalance(view: GroupView) -> Iterator[Cause]:
    names = member_names(view.info.members)
    for member in view.info.members:
        if not member.releasing or member.releasing_ms < WAIT_S * 1_000:
            continue
        released = partitions_of(member.releasing)
        waiting = [
            names[each.member_id]
            for each in view.info.members
            if set(partitions_of(each.target)) & set(released)
        ]
        yield Cause(
            "rebalance",
            _name(member),
            f"has not released {_partitions_text(released)}, revoked {_duration(member.releasing_ms)} ago"
            + (f"; this blocks {', '.join(waiting)}" if waiting else ""),
        )


def _of_classic_rebalance(view: GroupView) -> Iterator[Cause]:
    classic, names = view.info.classic, member_names(view.info.members)
    if classic.waiting_ms < WAIT_S * 1_000:
        return
    task = "sent the assignment" if view.info.state == GROUP_ASSIGNING else "rejoined"
    for member_id in classic.awaited_members:
        yield Cause(
            "rebalance",
            names[member_id],
            f"has not {task} for {_duration(classic.waiting_ms)}, and the group waits up to "
            f"{_duration(classic.rebalance_timeout_ms)}; the rebalance began when {classic.rebalance_reason}",
        )


def _of_leaders(view: GroupView) -> Iterator[Cause]:
    for each in view.partitions:
        if not each.has_leader:
            yield Cause("leader", f"{each.topic}:{each.partition}", "has no leader, so it cannot be read")


def _of_transactions(
    view: GroupView, transactions: Sequence[OpenTransaction], now_ms: int
) -> Iterator[Cause]:
    for transactional_id in view.info.pending_transactions:
        yield Cause("transaction", transactional_id, "must end before partitions can be reassigned")
    for each in transactions:
        open_ms = max(0, now_ms - each.start_time_ms)
        if each.transactional_id is None or open_ms >= OPEN_S * 1_000:
            without_id = "hanging" if each.transactional_id is None else "ID hidden by ACLs"
            yield Cause(
                "transaction",
                each.transactional_id or f"producer {each.producer_id}, {without_id}",
                f"has been open for {_duration(open_ms)}, and stops read-committed readers of"
                f" {_partitions_text([each.topic_partition])} at offset {each.first_offset}",
            )


def _of_retention(view: GroupView) -> Iterator[Cause]:
    for each in view.partitions:
        if each.committed is not None and each.earliest is not None and each.committed < each.earliest:
            yield Cause(
                "retention",
                f"{each.topic}:{each.partition}",
                f"{counted(each.earliest - each.committed, 'record')} from offset "
                f"{each.committed} had been deleted before the group read them; the log starts at "
                f"{each.earliest}",
            )


def _of_topics(view: GroupView) -> Iterator[Cause]:
    for topic in view.info.missing_topics:
        yield Cause("topics", topic, "is subscribed to, but does not exist")
    for pattern in view.info.idle_patterns:
        yield Cause("topics", pattern, "is subscribed to, but no topic matches it")


def _of_idle_members(view: GroupView) -> Iterator[Cause]:
    idle = [member for member in view.info.members if not member.assigned and not member.target]
    awaits_assignment = view.info.HasField("classic") and view.info.state != GROUP_STABLE
    shares_partitions = is_share_group(view.info) or view.info.protocol_type == QUEUE_PROTOCOL_TYPE
    if idle and view.partitions and not awaits_assignment and not shares_partitions:
        partitions, members = len(view.partitions), len(view.info.members)
        yield Cause(
            "partitions",
            ", ".join(map(_name, idle)),
            f"idle, with no partition to read: {counted(partitions, 'partition')} for"
            f" {counted(members, 'member')}",
        )


def _name(member: MemberInfo) -> str:
    return member_names([member])[member.member_id]


def _duration(duration_ms: int) -> str:
    return seconds_text(duration_ms / 1_000)


def _partitions_text(partitions: list[TopicPartition]) -> str:
    shown = ", ".join(f"{topic}:{number}" for topic, number in partitions[:5])
    return f"{shown} and {len(partitions) - 5} more" if len(partitions) > 5 else shown
