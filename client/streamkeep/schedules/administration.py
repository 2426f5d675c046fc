"""The calls behind the methods of `Admin` for periodic jobs."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.schedules.store import CONFLICTS, TimetableStore
from streamkeep.schedules.ticks import time_of
from streamkeep_common.errors import (
    AuthorizationFailedError,
    GroupNotEmptyError,
    InvalidRequestError,
    UnknownGroupError,
    UnknownTopicError,
)


@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """A stored `Schedule`, with its last enqueued tick and its next one, in UTC."""

    queue: str
    name: str
    cron: str | None
    time_zone: str | None
    every: timedelta | None
    missed: Literal["merge", "each"]
    last_tick: datetime | None
    next_tick: datetime


async def list_schedules(client: Client, queue: str) -> list[ScheduleInfo]:
    try:
        table, _ = await TimetableStore(client, queue).read()
    except UnknownTopicError:
        return []
    return [
        ScheduleInfo(
            queue=queue,
            name=name,
            cron=each.timing.cron or None,
            time_zone=each.timing.time_zone or None,
            every=timedelta(milliseconds=each.timing.every_ms) or None,
            missed="each" if each.job.is_for_each_tick else "merge",
            last_tick=time_of(each.last_tick_ms) if each.last_tick_ms else None,
            next_tick=time_of(each.next_tick_ms),
        )
        for name, each in sorted(table.schedules.items())
    ]


async def delete_schedule(client: Client, queue: str, name: str) -> None:
    if all(each.name != name for each in await list_schedules(client, queue)):
        raise InvalidRequestError(
            f"queue '{queue}' has no schedule '{name}'", advice="`streamctl schedule list` shows them."
        )
    store, deadline_s = TimetableStore(client, queue), client.clock.monotonic() + client.request_timeout_s
    while True:
        try:
            async with store.writer() as (writer, (table, _)):
                if name in table.schedules:
                    del table.schedules[name]
                    await store.write(writer, table, client.clock.now_ms(), ())
            break
        except CONFLICTS:
            if client.clock.monotonic() > deadline_s:
                raise
            await client.clock.sleep(client.rng.random())
    if not table.schedules:
        # No worker may ever take the remaining timers, which would count as overdue jobs.
        with suppress(AuthorizationFailedError, GroupNotEmptyError, UnknownGroupError):
            await ClusterAdmin(client).delete_queue(store.name)
