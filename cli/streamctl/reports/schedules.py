"""Reports on periodic jobs: their last and next ticks, and the ticks that no worker has enqueued."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, NamedTuple

from streamctl.reports import health_kinds as kinds
from streamctl.reports.problems import Problem
from streamctl.reports.table import Alarming, Cell, Table
from streamctl.text import duration_text, seconds_text
from streamkeep._topics.denials import is_surely_unreadable
from streamkeep.errors import AuthorizationFailedError, InvalidRequestError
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


async def readable_schedules(
    cluster: Cluster, queues: Sequence[str], topics: Collection[str]
) -> list[ScheduleView]:
    """Return the schedules of these queues, and warn of those that cannot be read.

    `topics` are those that the user may describe. A queue of timers stands for its queue, which may have
    been deleted.
    """

    async def read(queue: str) -> list[ScheduleView]:
        try:
            if await _may_be_readable(cluster, topic := queue + SCHEDULES_SUFFIX):
                return await schedules_of(cluster, queue)
            reason = f"that needs `read` on topic {topic}"
        except (AuthorizationFailedError, InvalidRequestError) as error:
            reason = error.message
        cluster.warn(f"The schedules of queue {queue} were not read: {reason}")
        return []

    names = sorted({*queues, *(each.removesuffix(SCHEDULES_SUFFIX) for each in queues)})
    found = await asyncio.gather(*(read(each) for each in names if each + SCHEDULES_SUFFIX in topics))
    return [view for views in found for view in views]


async def _may_be_readable(cluster: Cluster, topic: str) -> bool:
    with suppress(AuthorizationFailedError):  # The user may not ask, and has to try.
        return not (cluster.sees_servers and await is_surely_unreadable(cluster.client, topic))
    return True


async def visible_topics(cluster: Cluster) -> set[str]:
    return {each.name for each in await cluster.admin.list_topics()}


async def missed_ticks(cluster: Cluster, topics: Collection[str]) -> list[Problem]:
    """Return a notice for each schedule that has missed a tick, except in a mirror, where none ticks."""
    notices = []
    for view in await readable_schedules(cluster, await cluster.admin.list_queues(), topics):
        info, topic = view.info, view.info.queue + SCHEDULES_SUFFIX
        if (
            view.is_missed
            and state_name((await cluster.admin.describe_topic(topic)).mirror.state) != "mirror"
        ):
            age = seconds_text(view.late_ms / 1_000)
            notices.append(kinds.TICK_MISSED.of(info.queue, topics=[topic], schedule=info.name, age=age))
    return notices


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
