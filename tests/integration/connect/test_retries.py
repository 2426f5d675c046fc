"""Attempts that keep failing are counted, however much they commit on the way, unless they make progress."""

import itertools
from dataclasses import dataclass

import pytest

from streamkeep._cluster.client import Client
from streamkeep.connect import Batch, Record, Sink, Source, Unavailable
from streamkeep.connect.control.log import open_control
from streamkeep.connect.settings.definition import parse_definition
from streamkeep.connect.tasks import progress
from streamkeep.connect.testing import running
from streamkeep.connect.workers.connection import Connection
from streamkeep.connect.workers.standalone import Standalone
from streamkeep_common.retry import RetryPolicy
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(progress, "RETRY", RetryPolicy(first_wait_ms=1, max_wait_ms=10))


def failing_after(batch_of):
    """A source whose first seven attempts each fail after one batch."""
    attempts = itertools.count(1)

    async def read(self, part, offset):
        if (attempt := next(attempts)) <= 7:
            yield batch_of(attempt)
            raise Unavailable("too many connections")

    return dataclass(type("Failing", (Source,), {"read": read}))


async def run_once(cluster, definition):
    async with Client(cluster.bootstrap) as client, open_control(client) as log:
        standalone = Standalone(log, Connection(cluster.bootstrap), parse_definition(definition), once=True)
        await standalone.run()
        return standalone.statuses()[0]


@pytest.mark.parametrize(
    "batch_of",
    [
        lambda attempt: Batch([], attempt),
        lambda _: Batch([Record("retries", b"")], "the same offset"),
        lambda attempt: Batch([Record("retries", b"")], attempt, is_preliminary=True),
    ],
)
async def test_a_run_gives_up_on_a_source_that_commits_without_progress(cluster, define, batch_of):
    status = await run_once(cluster, define(failing_after(batch_of)))
    assert (status.state, status.error) == ("refused", "gave up after 5 attempts: too many connections")


async def test_a_run_outlasts_the_failures_of_a_source_that_makes_progress(cluster, define):
    source = failing_after(lambda attempt: Batch([Record("retries", b"")], attempt))
    status = await run_once(cluster, define(source))
    assert (status.records, status.error) == (7, "")


async def test_a_sinks_other_partitions_do_not_reset_the_attempts_of_a_failing_one(cluster, define, fill):
    busy, broken = await fill(range(3)), await fill([1])

    @dataclass
    class HalfBroken(Sink):
        async def write(self, records):
            if records[0].topic == broken:
                await fill(range(3), busy)
                raise Unavailable("the table is locked")

    async with running(cluster.bootstrap, define(HalfBroken, topics=[busy, broken])) as run:
        await until(lambda: run.statuses[0].attempts >= 5)
