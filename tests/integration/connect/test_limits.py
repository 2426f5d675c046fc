"""Sinks get through a backlog although their external systems limit the size or the rate of writes."""

import itertools
import json
from dataclasses import dataclass

import pytest

from streamkeep._cluster.client import Client
from streamkeep.connect import Rejected, TransactionalSink, Unavailable, testing
from streamkeep.connect.connectors.files.writing.folder import Folder
from streamkeep.connect.control.log import open_control
from streamkeep.connect.errors import TooSlow
from streamkeep.connect.settings.definition import parse_definition
from streamkeep.connect.tasks import progress
from streamkeep.connect.tasks.batch_limit import BatchLimit
from streamkeep.connect.workers.connection import Connection
from streamkeep.connect.workers.standalone import ONCE_ATTEMPTS, Standalone
from streamkeep_common.retry import RetryPolicy


async def test_a_write_that_times_out_is_split_and_no_record_is_blamed_for_it(cluster, define, fill, numbers):
    rows, offsets, most = [], [0], 0

    @dataclass
    class Slow(TransactionalSink):
        async def stored_offset(self, partition):
            return offsets[-1]

        async def write_range(self, span, records):
            values = [int(each.value) for each in records]
            if len(values) > most:
                raise TooSlow("statement timeout")
            if 50 in values:
                raise Rejected("bad")
            assert span.start == offsets[-1]
            offsets.append(span.end)
            rows.extend(values)

    topic = await fill(range(100))
    definition = define(Slow, topics=[topic], dead_letters=f"{topic}-dead")
    with pytest.raises(Unavailable, match="statement timeout"):
        await testing.run_once(cluster.bootstrap, definition)
    most = 7
    await testing.run_once(cluster.bootstrap, definition)
    assert (rows, await numbers(f"{topic}-dead")) == ([*range(50), *range(51, 100)], [50])


def test_the_limit_grows_again_only_when_writes_are_quick():
    limit = BatchLimit()
    limit.timed_out(1_000, 3.0)
    limit.succeeded(500, 2.0)
    assert limit.allows(500) and not limit.allows(501)
    limit.succeeded(500, 0.1)
    assert limit.allows(1_000)


async def test_a_throttled_flush_sends_each_file_once_however_many_attempts_it_takes(
    cluster, fill, tmp_path, monkeypatch
):
    calls, names, files = itertools.count(), [], ONCE_ATTEMPTS + 1

    store = Folder.create

    async def create(folder, name, data):
        if name.startswith(".columns/"):
            await store(folder, name, data)
            return
        if next(calls) % 2:
            raise Unavailable("slow down")
        names.append(name)

    monkeypatch.setattr(Folder, "create", create)
    monkeypatch.setattr(progress, "RETRY", RetryPolicy(first_wait_ms=1, max_wait_ms=10))
    topic = await fill(json.dumps({"shop": number}) for number in range(files))
    config = {"url": str(tmp_path), "format": "jsonl", "partition_by": ["shop"]}
    definition = parse_definition(
        {"name": topic, "connector": "objects", "topics": [topic], "config": config}
    )
    async with Client(cluster.bootstrap) as client, open_control(client) as log:
        await Standalone(log, Connection(cluster.bootstrap), definition, once=True).run()
    assert len(names) == len(set(names)) == files
