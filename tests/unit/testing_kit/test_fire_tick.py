"""The test kit enqueues a schedule's job without waiting for its time."""

from datetime import UTC, datetime

import pytest

from streamkeep import Admin, Schedule, Tick
from streamkeep.serializers import JSON
from streamkeep.testing import Cluster

NIGHTLY = Schedule("nightly", {"kind": "sales"}, cron="0 3 * * *", time_zone="UTC")
AT = datetime(2030, 1, 31, 3, tzinfo=UTC)


async def test_a_fired_tick_reaches_the_handler_and_no_schedule_is_stored():
    with Cluster() as cluster:
        await cluster.aio.create_topic("t")
        tick = await cluster.aio.fire_tick("t", NIGHTLY, at=AT, value_serializer=JSON)
        (job,) = await cluster.aio.run_jobs("t", id, queue="q", value_serializer=JSON, schedules=[NIGHTLY])
        assert (job.value, job.tick, tick) == (NIGHTLY.value, tick, Tick("nightly", AT, AT, 1))
        async with Admin(cluster.bootstrap) as admin:
            assert await admin.list_schedules("q") == []
        with pytest.raises(ValueError, match="time zone"):
            await cluster.aio.fire_tick("t", NIGHTLY, at=AT.replace(tzinfo=None))
