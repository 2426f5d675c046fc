"""A sink that collects records before it writes them is not behind, but one that is stuck or too slow is."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass
from unittest import mock

import pytest

from streamctl.cluster import Cluster
from streamctl.console.sampler import _overdue
from streamctl.reports.group_health import _lags
from streamctl.reports.groups import describe_group
from streamkeep import Admin, Client
from streamkeep.connect import Batching, Sink
from streamkeep.connect.control.log import open_control
from streamkeep.connect.control.topics import CONTROL_TOPIC, STANDALONE_GROUP, ensure_connect_topics
from streamkeep.connect.settings.definition import parse_definition
from streamkeep.connect.workers.connection import Connection
from streamkeep.connect.workers.standalone import Standalone

MINUTE_MS = 60_000


@dataclass
class Collector(Sink):
    wait_s: float

    def batching(self):
        return Batching(max_records=10, max_wait_s=self.wait_s)

    async def write(self, records):
        await asyncio.Event().wait()


@asynccontextmanager
async def running(bootstrap, values):
    async with Client(bootstrap) as client, open_control(client) as log:
        definition = parse_definition(values)
        run = asyncio.create_task(Standalone(log, Connection(bootstrap), definition, once=False).run())
        try:
            yield definition.group
        finally:
            run.cancel()
            await asyncio.gather(run, return_exceptions=True)


@pytest.mark.parametrize(
    ("wait_s", "records", "minutes_since_commit", "record_minutes", "is_behind"),
    [
        pytest.param(60, 5, 1.5, 1.5, False, id="the default of files"),
        pytest.param(600, 5, 50, 9, False, id="the first records after a quiet time"),
        pytest.param(3_600, 5, 30, 600, False, id="a restart, or records with old timestamps"),
        pytest.param(60, 5, 2.5, 2.5, True, id="stuck"),
        pytest.param(0, 5, 1.5, 1.5, True, id="stuck, and it never collects"),
        pytest.param(60, 50, 0, 2.5, True, id="too slow"),
    ],
)
async def test_health_and_the_console_allow_for_the_time_that_a_sink_collects(
    cluster, define, fill, *, wait_s, records, minutes_since_commit, record_minutes, is_behind
):
    topic = await cluster.topic(partitions=1)
    values = define(Collector, {"wait_s": wait_s}, topics=[topic])
    async with running(cluster.bootstrap, values) as group, Client(cluster.bootstrap) as client:
        view = Cluster(client, admin := Admin(client), print)
        async with asyncio.timeout(30):
            while not (commits := (await admin.list_group_offsets([group])).succeeded.get(group)):
                await asyncio.sleep(0.05)
        now_ms = client.clock.now_ms() + round(minutes_since_commit * MINUTE_MS)
        written_ms = now_ms - round(record_minutes * MINUTE_MS)
        await fill(range(records), topic, timestamps_ms=[written_ms] * records)
        later = mock.Mock(wraps=client, clock=mock.Mock(now_ms=lambda: now_ms))
        later_view = Cluster(later, admin, print)
        assert (await _lags(later_view))[group].is_behind == is_behind
        overdue = await _overdue(later_view, [await describe_group(view, group)], {group: commits}, {})
        assert (group in overdue) == is_behind


async def test_the_offset_that_workers_of_0_8_0_have_stored_makes_no_group_behind(cluster, define):
    values = define(Collector, {"wait_s": 0}, topics=[await cluster.topic(partitions=1)])
    async with Client(cluster.bootstrap) as client:
        await ensure_connect_topics(client)
        admin = Admin(client)
        (await admin.alter_group_offsets(STANDALONE_GROUP, {(CONTROL_TOPIC, 0): 0})).values_or_raise()
        later = mock.Mock(wraps=client, clock=mock.Mock(now_ms=lambda: client.clock.now_ms() + 5 * MINUTE_MS))
        view = Cluster(later, admin, print)
        async with running(cluster.bootstrap, values), asyncio.timeout(30):
            while not ((group := await describe_group(view, STANDALONE_GROUP)).info.members and group.lag):
                await asyncio.sleep(0.05)
            commits = (await admin.list_group_offsets([STANDALONE_GROUP])).succeeded
            found = (
                (await _lags(view))[STANDALONE_GROUP].is_behind,
                await _overdue(view, [group], commits, {}),
            )
            assert found == (False, {})
