"""Enqueues the job of a schedule's tick, so that a test need not wait for its time."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from streamkeep._cluster.client import Client
from streamkeep.producer.encoding import RecordEncoder
from streamkeep.producer.producer import Producer
from streamkeep.schedules.schedule import Schedule, encoded_job
from streamkeep.schedules.ticks import Tick, ms_of, time_of
from streamkeep.schedules.timetable import job_record
from streamkeep.serializers import Serializer
from streamkeep.testing.controls import Controls


async def fire_tick(
    controls: Controls,
    topic: str,
    schedule: Schedule,
    at: datetime | None,
    serializers: tuple[Serializer[Any], Serializer[Any]],
) -> Tick:
    if not isinstance(schedule, Schedule):
        raise TypeError(f"schedule must be a Schedule, not {schedule!r}")
    if at is not None and (not isinstance(at, datetime) or at.utcoffset() is None):
        raise ValueError(f"at must be a datetime with a time zone, not {at!r}")
    encoder = RecordEncoder(*serializers)
    await encoder.prepare()
    async with Client(controls.bootstrap, tls=controls.tls) as client, Producer(client) as producer:
        time = time_of(client.clock.now_ms() if at is None else ms_of(at))
        tick = Tick(schedule.name, time, time, 1)
        job = job_record(topic, encoded_job(schedule, topic, encoder), tick)
        await producer.send_and_wait(topic, job.value, key=job.key, headers=job.headers)
    return tick
