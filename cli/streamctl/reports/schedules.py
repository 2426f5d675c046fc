"""Reports on periodic jobs: their last and next ticks, and the ticks that no worker has enqueued."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, NamedTuple

from streamctl.reports import health_kinds as kinds
from streamctl.reports.denials import first_names, may_be_readable, unread_warnings, warn_of_hidden
from streamctl.reports.listings import readable_queues
from streamctl.reports.problems import Problem
from streamctl.reports.queues import describe_queues
from streamctl.reports.table import Alarming, Cell, Table
from streamctl.text import duration_text, seconds_text
from streamkeep.errors import AuthorizationFailedError, InvalidRequestError
from streamkeep.schedules.declarers import undeclared_schedules
from streamkeep.schedules.ticks import ms_of
from streamkeep_common.mirroring import state_name
from streamkeep_common.topics import SCHEDULES_SUFFIX

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep import ScheduleInfo

MISSED_MS = 120_000
"""A tick counts as missed once it is this late, which leaves an autoscaler time to start a worker."""


class ScheduleView(NamedTuple):
    """A schedule, and for how long its next tick has been due."""

    info: ScheduleInfo
    late_ms: int

    @property
    def is_missed(self) -> bool:
        return self.late_ms >= MISSED_MS

    @property
    def every_ms(self) -> int | None:
        return None if self.info.every is None else self.info.every // timedelta(milliseconds=1)


async def schedules_of(cluster: Cluster, queue: str) -> list[ScheduleView]:
    found, now_ms = await cluster.admin.list_schedules(queue), cluster.client.clock.now_ms()
    return [ScheduleView(each, max(0, now_ms - ms_of(each.next_tick))) for each in found]


class FoundSchedules(NamedTuple):
    views: list[ScheduleView]
    unread: list[str]
    """The topics of schedules that the user may describe, but not read."""
    invalid: dict[str, str]
    """Why the schedules of a queue cannot be understood."""


async def readable_schedules(
    cluster: Cluster, queues: Sequence[str], topics: Collection[str]
) -> list[ScheduleView]:
    """Return the schedules of these queues, and warn of those that cannot be read."""
    found = await _find_schedules(cluster, queues, topics)
    reasons = {it.removesuffix(SCHEDULES_SUFFIX): f"that needs `read` on topic {it}" for it in found.unread}
    for queue, reason in sorted((reasons | found.invalid).items()):
        cluster.warn(f"The schedules of queue {queue} were not read: {reason}")
    owners = {each.removesuffix(SCHEDULES_SUFFIX) for each in queues}
    if unseen := sorted({each + SCHEDULES_SUFFIX for each in owners}.difference(topics)):
        await warn_of_hidden(cluster, "Schedules", first_names(unseen))
    return found.views


async def _find_schedules(cluster: Cluster, queues: Sequence[str], topics: Collection[str]) -> FoundSchedules:
    """`topics` are those that the user may describe. A queue of timers stands for its queue, which may have
    been deleted.
    """
    unread, invalid = [], {}

    async def read(queue: str) -> list[ScheduleView]:
        topic = queue + SCHEDULES_SUFFIX
        try:
            if await may_be_readable(cluster, topic):
                return await schedules_of(cluster, queue)
            unread.append(topic)
        except AuthorizationFailedError:
            unread.append(topic)
        except InvalidRequestError as error:
            invalid[queue] = error.message
        return []

    names = sorted({*queues, *(each.removesuffix(SCHEDULES_SUFFIX) for each in queues)})
    found = await asyncio.gather(*(read(each) for each in names if each + SCHEDULES_SUFFIX in topics))
    return FoundSchedules([view for views in found for view in views], sorted(unread), invalid)


async def visible_topics(cluster: Cluster) -> set[str]:
    return {each.name for each in await cluster.admin.list_topics()}


async def missed_ticks(cluster: Cluster, topics: Collection[str]) -> list[Problem]:
    """Return a warning for each schedule that has missed a tick, and for those that could not be read. Of the
    others, those that no running worker declares get a notice.
    """
    queues = await readable_queues(cluster)
    found, warnings = await _find_schedules(cluster, queues, topics), []
    for view in found.views:
        info, topic = view.info, view.info.queue + SCHEDULES_SUFFIX
        if view.is_missed and await _should_tick(cluster, topic):
            age = seconds_text(view.late_ms / 1_000)
            warnings.append(kinds.TICK_MISSED.of(info.queue, topics=[topic], schedule=info.name, age=age))
    warnings += (
        kinds.SCHEDULES_UNCHECKED.of(name, reason=why) for name, why in sorted(found.invalid.items())
    )
    owners = sorted({each.info.queue for each in found.views if each.info.queue + SCHEDULES_SUFFIX in queues})
    for notices in await asyncio.gather(*(_undeclared(cluster, each, found.views) for each in owners)):
        warnings += notices
    return [*warnings, *await unread_warnings(cluster, kinds.SCHEDULES_DENIED, found.unread)]


async def _undeclared(cluster: Cluster, queue: str, views: Sequence[ScheduleView]) -> list[Problem]:
    try:
        names = await undeclared_schedules(cluster.client, queue)
    except AuthorizationFailedError as error:
        return [kinds.CHECK_DENIED["queue"].of(queue, reason=error.message)]
    missed = {each.info.name for each in views if each.info.queue == queue and each.is_missed}
    topics = [queue + SCHEDULES_SUFFIX]
    return [
        kinds.SCHEDULE_UNDECLARED.of(queue, topics=topics, schedule=it) for it in names if it not in missed
    ]


async def _should_tick(cluster: Cluster, timers: str) -> bool:
    """Nothing ticks in a mirror, or while an operator has paused the queue of the timers."""
    if state_name((await cluster.admin.describe_topic(timers)).mirror.state) == "mirror":
        return False
    return not any(each.is_paused for each in await describe_queues(cluster, [timers]))


def schedule_fields(view: ScheduleView) -> dict[str, Cell]:
    info = view.info
    return {
        "queue": info.queue,
        "name": info.name,
        "cron": info.cron,
        "time_zone": info.time_zone,
        "every_ms": view.every_ms,
        "missed": info.missed,
        "last_tick_ms": None if info.last_tick is None else ms_of(info.last_tick),
        "next_tick_ms": ms_of(info.next_tick),
        "late_ms": view.late_ms,
    }


def schedules_table(views: Sequence[ScheduleView]) -> Table:
    columns = ("QUEUE", "SCHEDULE", "WHEN", "LAST TICK", "NEXT TICK", "STATE")
    return Table(columns, [_row(each) for each in views])


def _row(view: ScheduleView) -> tuple[Cell, ...]:
    info = view.info
    when = f"every {duration_text(view.every_ms)}" if view.every_ms else f"{info.cron} {info.time_zone}"
    state = Alarming("missed") if view.is_missed else "due" if view.late_ms else "active"
    return info.queue, info.name, when, _time_text(info.last_tick), _time_text(info.next_tick), state


def _time_text(time: datetime | None) -> str | None:
    return None if time is None else f"{time:%Y-%m-%dT%H:%M:%SZ}"
