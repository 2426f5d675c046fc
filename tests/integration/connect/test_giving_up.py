"""A run with `once` ends, and waits grow, even if the failure is not an exception of the connector."""

import asyncio
import os
import signal
from dataclasses import dataclass

import pytest

from streamkeep._cluster.client import Client
from streamkeep.connect import Batch, Record, Source, Unavailable
from streamkeep.connect.control.log import open_control
from streamkeep.connect.settings.definition import parse_definition
from streamkeep.connect.tasks import progress
from streamkeep.connect.tasks.runtime import Job, Runtime, stop_tasks
from streamkeep.connect.workers.connection import Connection
from streamkeep.connect.workers.process import TaskProcess
from streamkeep.connect.workers.standalone import Standalone, register_standalone
from streamkeep.testing import Cluster
from streamkeep_common.retry import RetryPolicy
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(progress, "RETRY", RetryPolicy(first_wait_ms=1, max_wait_ms=10))


@dataclass
class Repeater(Source[int]):
    """Commits the same record and offset after every start."""

    async def read(self, part, offset):
        yield Batch([Record("repeated", b"")], 1)
        await asyncio.Event().wait()


async def test_a_process_that_dies_after_repeating_its_predecessor_does_not_reset_the_attempts():
    definition = parse_definition({"name": "repeater", "connector": f"{__name__}:Repeater"})
    async with Cluster(processes=True) as cluster, Client(cluster.bootstrap) as client:
        async with open_control(client) as log:
            entry = await register_standalone(log, definition, "test")
        runtime = Runtime(client, Job(id=entry.id, definition=definition))
        task = TaskProcess(runtime, Connection(cluster.bootstrap), lease_s=30)
        running = asyncio.create_task(task.run())
        try:
            for attempts in (1, 2):
                await until(lambda: task.statuses()[0].records)
                os.kill(task.pid, signal.SIGKILL)
                await until(lambda: task.statuses()[0].state == "retrying")
                assert task.statuses()[0].attempts == attempts
        finally:
            await stop_tasks(running)


async def test_a_run_gives_up_while_the_cluster_is_down(define):
    async with Cluster() as cluster:

        @dataclass
        class Outage(Source[int]):
            async def read(self, part, offset):
                await cluster.kill_broker(cluster.brokers[0])
                raise Unavailable("the network is down")
                yield

        definition = parse_definition(define(Outage))
        async with Client(cluster.bootstrap) as client, open_control(client):
            pass  # Creates the control topic, which can take longer than the short timeout below.
        async with Client(cluster.bootstrap, request_timeout_ms=1000) as client, open_control(client) as log:
            standalone = Standalone(log, Connection(cluster.bootstrap), definition, once=True)
            await standalone.run()
    assert standalone.statuses()[0].error.startswith("gave up after 5 attempts")
