"""Sinks whose cluster is restored from a copy of its directories, and so uses offsets a second time."""

import json
import shutil
import sqlite3
from contextlib import closing
from unittest import mock

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamkeep import Admin, Client, Producer
from streamkeep.admin.mirror_topics import create_mirror
from streamkeep.connect import Refused
from streamkeep.connect.connectors.sql.sink import Sql
from streamkeep.connect.testing import run_once
from streamkeep.mirror.operations.plans import change_to
from streamkeep.mirror.operations.steps import apply
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange, NewTopic
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_WRITABLE
from tests.support.ports import reserve_address
from tests.support.processes.cluster import Cluster
from tests.support.waiting import until

pytestmark = pytest.mark.process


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


async def test_a_sink_without_group_offsets_repeats_nothing_of_a_restored_topic_after_rebuilds(tmp_path):
    database, origin_id = tmp_path / "shop.db", bytes(range(16))
    table = {"url": f"sqlite:///{database}", "table": "orders", "mode": "insert", "auto_create": True}
    sql = {"name": "rows", "connector": "sql", "topics": ["orders"], "config": table}
    async with Cluster(tmp_path) as cluster, Client(cluster.bootstrap) as client, Admin(client) as admin:
        copied = MirrorChange(state=TOPIC_MIRROR, link="link", origin_id=origin_id)
        await create_mirror(client, NewTopic(name="orders", partitions=1, mirror=copied))
        mirror = await admin.describe_topic("orders")
        promotion = change_to(TOPIC_WRITABLE, mirror)
        promotion.promotions.add()
        await apply(client, [mirror], [promotion])
        await order(cluster, range(3), sql)
        await until(lambda: list(cluster.data_dir(1).glob("orders-*/origin")))
        await admin.delete_groups(["connect.rows"])
    for number in (3, 4):
        shutil.rmtree(tmp_path / "coordinator-1")
        cluster = Cluster(tmp_path)
        where = ["--data-dir", str(tmp_path / "coordinator-1"), "--address", reserve_address()]
        said = CliRunner().invoke(cli, ["coordinator", "rebuild", "--yes", *where, str(cluster.data_dir(1))])
        assert said.exit_code == 0 and "id of its source" not in said.output, said.output
        async with cluster, Admin(cluster.bootstrap) as admin:
            assert (await admin.describe_topic("orders")).mirror.origin_id == origin_id
            await order(cluster, [number], sql)
    assert [n for (n,) in execute(database, "SELECT n FROM orders")] == list(range(5))
