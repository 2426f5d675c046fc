"""Decides which ticks are due, and when a declaration takes effect. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from hashlib import blake2b
from itertools import islice

from streamkeep._topics.task_calls import Call
from streamkeep.producer.record import ProducerRecord
from streamkeep.schedules.ticks import Tick, ms_of, tick_headers, time_of
from streamkeep.schedules.timing import ticks_after
from streamkeep_common.topics import REMOVED_SCHEDULES_HEADER, SET_SCHEDULES_HEADER
from streamkeep_proto.v1.schedules_pb2 import ScheduledJob, StoredSchedule, Timetable

MAX_JOBS = 100
"""The most jobs that one transaction sends for a schedule. The next one continues immediately."""
MAX_MERGED = 50_000
"""The most ticks of a cron expression that one job stands for, since counting them blocks the event loop."""
RETRY_MS = 10_000
"""How soon a schedule whose tick could not be enqueued is tried again."""


def next_tick_ms(table: Timetable) -> int | None:
    return min((each.next_tick_ms for each in table.schedules.values()), default=None)


def timer_ms(table: Timetable, now_ms: int, skipped: Collection[str]) -> int:
    """Return when a worker must next look at the timetable, in which the `skipped` schedules stay due."""
    times_ms = (
        now_ms + RETRY_MS if name in skipped else it.next_tick_ms for name, it in table.schedules.items()
    )
    return min(times_ms, default=now_ms)


def differs(stored: StoredSchedule, declared: StoredSchedule) -> bool:
    return (stored.timing, stored.job) != (declared.timing, declared.job)


def change_headers(before: Timetable, after: Timetable) -> list[tuple[str, bytes]]:
    """Return the headers by which brokers audit the difference. Ticks and new versions make none."""
    old, new = before.schedules, after.schedules
    names_by_header = {
        SET_SCHEDULES_HEADER: [name for name in new if name not in old or differs(old[name], new[name])],
        REMOVED_SCHEDULES_HEADER: [name for name in old if name not in new],
    }
    return [(header, " ".join(sorted(names)).encode()) for header, names in names_by_header.items() if names]


def undeclared(table: Timetable, running: Collection[str]) -> list[str]:
    """Return the schedules that surely none of the `running` versions declares."""
    if any(version not in table.versions for version in running):  # It is starting.
        return []
    declared = {name for version in running for name in table.versions[version].names}
    return sorted(set(table.schedules) - declared)


def advance(
    table: Timetable, name: str, declared: StoredSchedule | None, now_ms: int, *, is_busy: bool = False
) -> list[Tick]:
    """Move a schedule past its due ticks, and return one `Tick` for each job that must be sent.

    `declared` adds or replaces the schedule. Its timing applies from now on, once the ticks that are due
    under the stored timing have been taken. With `is_busy`, the due ticks are held for a later job.
    """
    is_new = name not in table.schedules
    stored = table.schedules[name]
    if declared is not None:
        stored.job.CopyFrom(declared.job)
    if is_busy:
        _hold_due(stored, now_ms)
    ticks = [] if is_new or is_busy else list(islice(_take_due(name, stored, now_ms), MAX_JOBS))
    table.latest_tick_ms = max(table.latest_tick_ms, stored.last_tick_ms)
    if declared is not None and (is_new or stored.next_tick_ms > now_ms):
        stored.declared_by = declared.declared_by
        if stored.timing != declared.timing:
            stored.timing.CopyFrom(declared.timing)
            # This worker's clock may be behind that of the one that enqueued the latest tick.
            stored.next_tick_ms = next(ticks_after(stored.timing, max(now_ms, table.latest_tick_ms)))
    return ticks


def _take_due(name: str, stored: StoredSchedule, now_ms: int) -> Iterator[Tick]:
    while (first_ms := stored.next_tick_ms) <= now_ms:
        last_ms, count = (first_ms, 1) if stored.job.is_for_each_tick else _merged(stored, now_ms)
        first_ms, count = _with_held(stored, first_ms, count)
        stored.held_first_ms = stored.held_count = 0
        stored.last_tick_ms, stored.next_tick_ms = last_ms, next(ticks_after(stored.timing, last_ms))
        yield Tick(name, time_of(last_ms), time_of(first_ms), count)
        if not stored.job.is_for_each_tick:
            return


def _hold_due(stored: StoredSchedule, now_ms: int) -> None:
    if stored.next_tick_ms <= now_ms:
        last_ms, count = _merged(stored, now_ms)
        stored.held_first_ms, stored.held_count = _with_held(stored, stored.next_tick_ms, count)
        stored.next_tick_ms = next(ticks_after(stored.timing, last_ms))


def _with_held(stored: StoredSchedule, first_ms: int, count: int) -> tuple[int, int]:
    """Return the first and the number of some ticks, together with those that were held before them."""
    if stored.held_first_ms <= stored.last_tick_ms:  # None is held, or a job has been sent since.
        return first_ms, count
    return stored.held_first_ms, stored.held_count + count


def _merged(stored: StoredSchedule, now_ms: int) -> tuple[int, int]:
    """Return the last of a schedule's due ticks, and their number."""
    last_ms, count = stored.next_tick_ms, 1
    if (every_ms := stored.timing.every_ms) > 0:
        further = (now_ms - last_ms) // every_ms
        return last_ms + further * every_ms, count + further
    for time_ms in ticks_after(stored.timing, last_ms):
        if time_ms > now_ms or count == MAX_MERGED:
            break
        last_ms, count = time_ms, count + 1
    return last_ms, count


def job_record(topic: str, job: ScheduledJob, tick: Tick) -> ProducerRecord[bytes, bytes]:
    """Return the record that is enqueued for a tick."""
    value = job.value if job.HasField("value") else None
    if job.is_task_call:
        identity = f"{topic} {tick.schedule} {ms_of(tick.time)}".encode()
        value = Call.decode(job.value)._replace(id=blake2b(identity, digest_size=16).hexdigest()).encode()
    return ProducerRecord(topic, value, job.key if job.HasField("key") else None, tuple(tick_headers(tick)))
