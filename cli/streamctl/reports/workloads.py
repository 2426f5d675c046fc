"""Finds the problems of what runs on a cluster: applications, connectors, links, queues and transactions."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Collection, Iterator, Sequence
from dataclasses import replace
from importlib.util import find_spec
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.blocked_topics import blocked_topic_warnings
from streamctl.reports.denials import may_be_readable, unread_warnings
from streamctl.reports.listings import readable_queues
from streamctl.reports.mirrors import findings
from streamctl.reports.problems import EVERY, HealthKind, Problem
from streamctl.reports.queue_pace import pace_notice
from streamctl.reports.queues import bucket_notice, visible_queues
from streamctl.reports.schedules import missed_ticks
from streamctl.reports.stalled_queues import stall_warnings
from streamctl.text import counted, seconds_text
from streamkeep import StreamkeepError, TopicPartition
from streamkeep.connect.control.topics import CONTROL_TOPIC
from streamkeep.errors import AuthenticationFailedError, AuthorizationFailedError, UnknownTopicError
from streamkeep.mirror.config import STATE_PREFIX, is_link_name
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.topics import SCHEDULES_SUFFIX, application_names

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.reports.connectors import ConnectorStatus
    from streamkeep.admin.transactions import OpenTransaction
    from streamkeep.mirror.status import MirrorStatus
    from streamkeep_proto.v1.queues_pb2 import QueueInfo

LATE_MS = 60_000
"""A queue is reported once one of its jobs is this much overdue."""
MIRROR_LAG_S = 60
"""A link that is running is reported once a failover would lose the writes of this long."""
BLOCKED_MS = 10_000
"""A topic is reported as blocked once a transaction has been open in it for this long."""


async def workload_problems(
    cluster: Cluster, topics: Collection[str], held_back: Sequence[TopicPartition], *, timeout_s: float
) -> list[Problem]:
    """Return the failed connectors, the links that do not copy, the dead letters and the blocked topics.

    `topics` names all topics, and `held_back` the partitions with an open transaction. A check that fails is
    a problem too. One that the user is not allowed to make gives a warning instead.
    """
    checks = {"queue": _queues(cluster)}
    if CONTROL_TOPIC in topics:
        checks["connector"] = _connectors(cluster)
    if states := sorted(each for each in topics if each.startswith(STATE_PREFIX)):
        checks["mirror"] = _mirrors(cluster, states)
    if held_back:
        checks["transaction"] = _transactions(cluster, held_back)
    by_failure = [(kinds.WORKLOADS_UNCHECKED[each], checks[each]) for each in sorted(checks)]
    if any(each.endswith(SCHEDULES_SUFFIX) for each in topics):
        by_failure.append((kinds.SCHEDULES_UNCHECKED, missed_ticks(cluster, topics)))
    found = await asyncio.gather(*(_checked(*each, timeout_s) for each in by_failure))
    return [problem for problems in found for problem in problems]


async def streams_notices(cluster: Cluster, topics: Collection[str], *, timeout_s: float) -> list[Problem]:
    """Return the notices of Streams applications. If this check fails, that is only a notice too."""
    if not (names := application_names(topics)):
        return []
    return await _checked(kinds.APPLICATION_UNCHECKED, _applications(cluster, names), timeout_s)


async def _checked(failure: HealthKind, check: Awaitable[list[Problem]], timeout_s: float) -> list[Problem]:
    try:
        return await asyncio.wait_for(check, timeout_s)
    except AuthenticationFailedError:
        raise
    except AuthorizationFailedError as error:
        return [kinds.CHECK_DENIED[failure.category].of(EVERY, reason=error.message)]
    except StreamkeepError as error:
        found = failure.of(EVERY, reason=error.message or error)
        return [found if error.retriable else replace(found, is_passing=False)]
    except TimeoutError:
        return [failure.of(EVERY, reason=f"there was no answer in {seconds_text(timeout_s)}")]


async def _applications(cluster: Cluster, names: Sequence[str]) -> list[Problem]:
    if not find_spec("msgspec"):
        return [kinds.EXTRA_MISSING["application"].of(EVERY, extra="streams")]
    from streamctl.reports.application_health import application_notices

    return await application_notices(cluster, names)


async def _connectors(cluster: Cluster) -> list[Problem]:
    if not find_spec("msgspec"):
        return [kinds.EXTRA_MISSING["connector"].of(EVERY, extra="connect")]
    from streamctl.reports.connectors import list_connectors

    if not await may_be_readable(cluster, CONTROL_TOPIC):
        return await unread_warnings(cluster, kinds.CONNECTORS_DENIED, [CONTROL_TOPIC])
    if (await cluster.admin.describe_topic(CONTROL_TOPIC)).mirror.state in MIRROR_STATES:
        return []  # They run in the source cluster.
    return [problem for each in await list_connectors(cluster) for problem in of_connector(each)]


async def _mirrors(cluster: Cluster, state_topics: Sequence[str]) -> list[Problem]:
    """Check each link by itself, so that one that is denied does not hide the others."""
    found, unread = [], []
    for topic in state_topics:
        if not is_link_name(name := topic.removeprefix(STATE_PREFIX)):
            continue
        if not await may_be_readable(cluster, topic):
            unread.append(topic)
            continue
        try:
            link = await cluster.admin.describe_mirror(name)
        except AuthorizationFailedError as error:
            found.append(kinds.CHECK_DENIED["mirror"].of(name, reason=error.message))
        except UnknownTopicError:  # It has been deleted since the topics were listed.
            continue
        else:
            if why := link_problem(link):
                found.append(kinds.MIRROR_NOT_COPYING.of(name, state=link.state, reason=why))
            elif (lag_s := link.lag_s or 0) >= MIRROR_LAG_S:
                found.append(kinds.MIRROR_LAGGING.of(name, lag=seconds_text(lag_s)))
    return [*found, *await unread_warnings(cluster, kinds.MIRRORS_DENIED, unread)]


async def _queues(cluster: Cluster) -> list[Problem]:
    gaps: list[str] = []
    queues = await visible_queues(replace(cluster, warn=gaps.append), await readable_queues(cluster))
    denied = [kinds.CHECK_DENIED["queue"].of(EVERY, reason=each) for each in gaps]
    found = [problem for each in queues for problem in of_queue(each)]
    return [*await stall_warnings(cluster, queues), *found, *denied]


async def _transactions(cluster: Cluster, held_back: Sequence[TopicPartition]) -> list[Problem]:
    try:
        found = await cluster.admin.list_open_transactions(held_back)
    except AuthorizationFailedError:
        return await blocked_topic_warnings(cluster, held_back)
    return list(of_transactions(found, cluster.client.clock.now_ms()))


def link_problem(link: MirrorStatus) -> str:
    """Return why a mirror link needs attention, or "" if it does not."""
    if link.state == "stopped":
        return "no process runs this link, so nothing is being copied"
    return next(iter(findings(link)), "not all topics are being copied") if link.state == "degraded" else ""


def of_connector(connector: ConnectorStatus) -> Iterator[Problem]:
    if not connector.is_healthy:
        error = next((each.status.error for each in connector.tasks if each.status.error), "")
        why = "no worker runs it" if connector.state == "unassigned" else error.partition("\n")[0]
        if connector.is_unused:
            yield kinds.CONNECTOR_RUN_FAILED.of(connector.name, reason=why, connector=connector.name)
        else:
            cases = ["unassigned"] if connector.state == "unassigned" else [] if why else ["no-error"]
            yield kinds.CONNECTOR_FAILING.of(connector.name, *cases, state=connector.state, error=why)
    if connector.rejected:
        letters, topic = counted(connector.rejected, "dead letter"), connector.entry.definition.dead_letters
        yield kinds.CONNECTOR_DEAD_LETTERS.of(connector.name, amount=letters, letters=topic)
    for each in connector.notices.values():
        yield kinds.CONNECTOR_NOTICE.of(connector.name, report=each.text)


def of_queue(info: QueueInfo) -> Iterator[Problem]:
    if info.dead:
        letters = counted(info.dead, "dead letter")
        yield kinds.QUEUE_DEAD_LETTERS.of(info.queue, amount=letters, letters=info.definition.dead_letters)
    if info.overdue_ms >= LATE_MS:
        amount, age = counted(info.overdue, "overdue job"), seconds_text(info.overdue_ms / 1_000)
        yield kinds.QUEUE_OVERDUE.of(info.queue, amount=amount, age=age)
    if info.awaiting_bucket:
        yield bucket_notice(info)
    if info.is_at_limit:
        yield kinds.QUEUE_AT_LIMIT.of(info.queue)
    elif info.is_near_limit:
        yield kinds.QUEUE_NEAR_LIMIT.of(info.queue)
    if notice := pace_notice(info):
        yield notice
    if info.problems:
        yield kinds.QUEUE_FAILING.of(info.queue, report=info.problems[0])


def of_transactions(found: Sequence[OpenTransaction], now_ms: int) -> Iterator[Problem]:
    """Yield a problem for each topic that a hanging transaction blocks, and a notice for each other topic
    that an old one blocks. It names the oldest.
    """
    oldest: dict[str, OpenTransaction] = {}
    for each in sorted(found, key=lambda each: (each.transactional_id is not None, each.start_time_ms)):
        if each.transactional_id is None or now_ms - each.start_time_ms >= BLOCKED_MS:
            oldest.setdefault(each.topic_partition.topic, each)
    for topic, each in sorted(oldest.items()):
        kind = kinds.TRANSACTION_HANGING if each.transactional_id is None else kinds.TRANSACTION_OLD
        owner = each.transactional_id or f"producer {each.producer_id}"
        age = seconds_text(max(0, now_ms - each.start_time_ms) / 1_000)
        yield kind.of(topic, topics=[topic], owner=owner, age=age)
