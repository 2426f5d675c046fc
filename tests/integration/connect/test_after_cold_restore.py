"""Sinks whose cluster is restored from a copy of its directories, and so uses offsets a second time."""

import json
import shutil
import sqlite3
from contextlib import closing
from unittest import mock

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamkeep import Admin, Producer
from streamkeep.cluster_view import TopicView
from streamkeep.connect import Refused
from streamkeep.connect.connectors.sql.sink import Sql
from streamkeep.connect.testing import run_once
from tests.support.processes.cluster import Cluster

pytestmark = [pytest.mark.process, pytest.mark.slow]


class Crash(BaseException):
    """Ends a sink between its write and its commit."""


async def order(cluster, numbers, *sinks):
    async with Producer(cluster.bootstrap) as producer:
        await (await producer.send_many("orders", [json.dumps({"n": each}).encode() for each in numbers]))
    for sink in sinks:
        await run_once(cluster.bootstrap, sink)


def execute(database, statement):
    with closing(sqlite3.connect(database, isolation_level=None)) as connection:
        return connection.execute(statement).fetchall()


async def test_no_sink_skips_the_records_that_have_the_offsets_of_lost_ones(tmp_path):
    out, database, live, copy = (tmp_path / each for each in ("out", "shop.db", "live", "copy"))
    table = {"url": f"sqlite:///{database}", "table": "orders", "mode": "insert", "auto_create": True}
    folder = {"path": str(out), "format": "jsonl"}
    files = {"name": "files", "connector": "files-sink", "topics": ["orders"], "config": folder}
    sql = {"name": "rows", "connector": "sql", "topics": ["orders"], "config": table}
    live.mkdir()
    async with Cluster(live) as cluster, Admin(cluster.bootstrap) as admin:
        await admin.create_topic("orders", partitions=1)
        await order(cluster, range(5), files, sql)
    shutil.copytree(live, copy)
    async with Cluster(live) as cluster:
        await order(cluster, range(5, 10), files, sql)
    recover = ["coordinator", "recover", "--force-new-cluster", "--yes", "--data-dir"]
    assert CliRunner().invoke(cli, [*recover, str(copy / "coordinator-1")]).exit_code == 0
    write_range = Sql.write_range

    async def write_and_fail(*arguments):
        await write_range(*arguments)
        raise Crash

    async with Cluster(copy) as cluster:
        await order(cluster, range(100, 105), files)
        with pytest.raises(Refused, match="lower the stored offset to 5"):
            await run_once(cluster.bootstrap, sql)
        execute(database, "UPDATE streamkeep_offsets SET next_offset = 5")
        with mock.patch.object(Sql, "write_range", write_and_fail), pytest.raises(Crash):
            await run_once(cluster.bootstrap, sql)
        await order(cluster, [105], files, sql)
    lines = [line for file in out.glob("orders/*") for line in file.read_text().splitlines()]
    assert sorted(json.loads(each)["n"] for each in lines) == [*range(10), *range(100, 106)]
    assert sorted(n for (n,) in execute(database, "SELECT n FROM orders")) == [*range(10), *range(100, 106)]


async def test_a_sink_repeats_nothing_when_a_rebuild_has_forgotten_a_topics_origin(tmp_path):
    database = tmp_path / "shop.db"
    table = {"url": f"sqlite:///{database}", "table": "orders", "mode": "insert", "auto_create": True}
    sql = {"name": "rows", "connector": "sql", "topics": ["orders"], "config": table}
    async with Cluster(tmp_path) as cluster, Admin(cluster.bootstrap) as admin:
        await admin.create_topic("orders", partitions=1)
        with mock.patch.object(TopicView, "origin_id", bytes(range(16))):
            await order(cluster, range(3), sql)
        with (
            mock.patch("streamkeep.connect.tasks.sink.recoveries_of", return_value=1),
            mock.patch.object(Sql, "write_range", side_effect=Crash),
            pytest.raises(Crash),
        ):
            await order(cluster, [3], sql)
        await order(cluster, [4], sql)
        await admin.delete_topic("orders")
        await admin.create_topic("orders", partitions=1)
        await order(cluster, range(5, 12), sql)
    assert [n for (n,) in execute(database, "SELECT n FROM orders")] == list(range(12))
