"""The schedules that a program declares, checked and converted to the form in which they are stored."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import KW_ONLY, dataclass
from datetime import timedelta
from hashlib import blake2b
from typing import Literal

from streamkeep._topics.task_calls import Call
from streamkeep.producer.encoding import RecordEncoder
from streamkeep.schedules.timing import overlong_steps, stored_cron, ticks_after
from streamkeep_common.client_log import get_logger
from streamkeep_common.limits import KIB
from streamkeep_proto.v1.schedules_pb2 import ScheduledJob, ScheduleTiming, StoredSchedule, Timetable

MAX_DECLARED_BYTES = 256 * KIB
"""Every tick stores all schedules of its queue again, in one record."""

_NAME = re.compile(r"\w[\w.:-]{0,199}", re.ASCII)
_SECOND = timedelta(seconds=1)

_logger = get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Schedule:
    """A periodic job, for the `schedules` of a `QueueConsumer`. Each tick is enqueued exactly once, however
    many workers declare it. Give either `cron` and `time_zone`, or `every`.

    name            identifies the schedule within its queue.
    value, key      those of each job. The worker's serializers encode them.
    cron            five fields, such as "0 3 * * mon-fri", or a nickname such as "@daily". It
                    needs the extra `cron`.
    time_zone       the zone of `cron`, such as "UTC" or "Europe/Berlin".
    every           whole seconds, up to 365 days. The ticks are its multiples since 1970-01-01 UTC.
    missed          with "merge", a tick gets no job while the schedule's last one is unfinished, and one job
                    stands for all ticks that were missed in that way or in an outage. With "each", every
                    tick gets a job, and these may run at the same time.

    Raises ValueError if the arguments are invalid.
    """

    name: str
    value: object = None
    _: KW_ONLY
    key: object = None
    cron: str | None = None
    time_zone: str | None = None
    every: timedelta | None = None
    missed: Literal["merge", "each"] = "merge"

    def __post_init__(self) -> None:
        if not (isinstance(self.name, str) and _NAME.fullmatch(self.name)):
            raise ValueError(
                "a schedule's name must be 1 to 200 ASCII letters, digits, '_' and, after the first, "
                f"'.', ':' or '-', not {self.name!r}"
            )
        if self.missed not in ("merge", "each"):
            raise ValueError(f"schedule '{self.name}': missed must be 'merge' or 'each', not {self.missed!r}")
        try:
            timing = _timing_of(self)
            next(ticks_after(timing, 0))
        except ValueError as error:
            raise ValueError(f"schedule '{self.name}': {error}") from None
        for field, step in overlong_steps(timing.cron):
            _logger.warning(
                "schedule '%s' ticks more often than '/%d' suggests, because cron starts counting again "
                "where the field '%s' ends; for a fixed interval, give every= instead",
                self.name,
                step,
                field,
            )


def _timing_of(schedule: Schedule) -> ScheduleTiming:
    match schedule.cron, schedule.time_zone, schedule.every:
        case str(cron), str(zone), None:
            return ScheduleTiming(cron=stored_cron(cron), time_zone=zone)
        case str(), other, None:
            raise ValueError(f"cron needs a time_zone by name, such as 'UTC' or 'Asia/Tokyo', not {other!r}")
        case None, None, timedelta() as every:
            if every % _SECOND or not _SECOND <= every <= timedelta(days=365):
                raise ValueError(f"every must be whole seconds, from 1 s to 365 days, not {every}")
            return ScheduleTiming(every_ms=every // _SECOND * 1_000)
    raise ValueError("give either cron and time_zone as strings, or every as a timedelta")


def checked_schedules(schedules: Iterable[Schedule]) -> list[Schedule]:
    """Raises TypeError or ValueError unless these are schedules with different names."""
    by_name: dict[str, Schedule] = {}
    for each in schedules:
        if not isinstance(each, Schedule):
            raise TypeError(f"schedules must be a list of Schedule objects, but has {each!r}")
        if each.name in by_name:
            raise ValueError(f"two schedules have the name '{each.name}'")
        by_name[each.name] = each
    return list(by_name.values())


def encoded_job(schedule: Schedule, topic: str, encoder: RecordEncoder) -> ScheduledJob:
    """Raises RecordEncodeError or TypeError if the serializers cannot encode the key or the value."""
    given = schedule.value
    value = given.encode() if isinstance(given, Call) else encoder.field(topic, "value", given)
    key = encoder.field(topic, "key", schedule.key)
    for field, data in (("key", key), ("value", value)):
        if not isinstance(data, bytes | None):
            raise TypeError(
                f"the {field} of schedule '{schedule.name}' must be bytes, not {type(data).__name__}, "
                f"unless the worker has a {field}_serializer"
            )
    return ScheduledJob(
        key=key,
        value=value,
        is_for_each_tick=schedule.missed == "each",
        is_task_call=isinstance(given, Call),
        merges_overlaps=schedule.missed == "merge",
    )


class Declarations:
    """The schedules of one program, by name. Workers that declare the same have the same `version`."""

    def __init__(self, schedules: Iterable[Schedule], topic: str, encoder: RecordEncoder) -> None:
        self.schedules = {
            each.name: StoredSchedule(timing=_timing_of(each), job=encoded_job(each, topic, encoder))
            for each in schedules
        }
        data = Timetable(schedules=self.schedules).SerializeToString(deterministic=True)
        if len(data) > MAX_DECLARED_BYTES:
            raise ValueError(
                f"a queue's schedules may take {MAX_DECLARED_BYTES} bytes with their values, not "
                f"{len(data)}; let the handler look up large values"
            )
        self.version = f"schedules-{blake2b(data, digest_size=8).hexdigest()}"
        for each in self.schedules.values():
            each.declared_by = self.version
