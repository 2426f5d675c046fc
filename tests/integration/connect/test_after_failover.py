"""Sinks that resume in another cluster at a restore point."""

import json
import re
import sqlite3
from contextlib import closing

import pytest

from streamkeep import Admin, Producer
from streamkeep.connect import Refused
from streamkeep.connect.testing import run_once
from streamkeep.testing import Cluster
from tests.support.mirrors import mirror_once


async def order(cluster, numbers):
    async with Producer(cluster.bootstrap) as producer:
        values = [json.dumps({"n": each, "odd": each % 2}).encode() for each in numbers]
        await (await producer.send_many("orders", values))


@pytest.mark.parametrize("skip", [0, 10_000_000], ids=["offsets are reused", "offsets are skipped"])
async def test_the_file_sink_writes_each_surviving_record_once(tmp_path, skip):
    config = {"path": str(tmp_path), "partition_by": ["odd"], "flush_records": 7}
    sink = {"name": "archive", "connector": "files-sink", "topics": ["orders"], "config": config}
    async with Cluster() as east, Cluster() as west, Admin(west.bootstrap) as admin:
        await east.create_topic("orders")
        await order(east, range(5))
        await run_once(east.bootstrap, sink)
        await order(east, range(5, 30))
        await mirror_once(east.bootstrap, west.bootstrap)
        await order(east, range(30, 32))
        await run_once(east.bootstrap, sink)
        # The east was lost between the two files of its last flush, which has offsets 26 to 31.
        max(tmp_path.glob("orders/odd=1/*")).unlink()
        await admin.failover("dr", skip=skip)
        await order(west, range(100, 110))
        config["flush_records"] = 11
        await run_once(west.bootstrap, sink)
    rows = [line for file in tmp_path.glob("orders/*/*") for line in file.read_text().splitlines()]
    assert sorted(json.loads(each)["n"] for each in rows) == [*range(31), *range(100, 110)]


async def test_a_sink_that_is_newer_than_the_restore_point_refuses_to_repeat_rows_and_says_how_to_go_on(
    tmp_path,
):
    out, database = tmp_path / "out", tmp_path / "shop.db"
    table = {"url": f"sqlite:///{database}", "table": "orders", "mode": "insert", "auto_create": True}
    files = {"name": "files", "connector": "files-sink", "topics": ["orders"], "config": {"path": str(out)}}
    sql = {"name": "rows", "connector": "sql", "topics": ["orders"], "config": table}
    async with Cluster() as east, Cluster() as west, Admin(west.bootstrap) as admin:
        await east.create_topic("orders")
        await order(east, range(5))
        await mirror_once(east.bootstrap, west.bootstrap)
        for sink in (files, sql):
            await run_once(east.bootstrap, sink)
        await admin.failover("dr")
        await order(west, range(5, 8))
        with pytest.raises(Refused, match="already has records"):
            await run_once(west.bootstrap, files)
        (earlier,) = out.glob("orders/*")
        earlier.unlink()
        with pytest.raises(Refused, match="To continue after them") as refusal:
            await run_once(west.bootstrap, sql)
        with closing(sqlite3.connect(database, isolation_level=None)) as connection:
            update = re.search(r"UPDATE (\S+) .*'", str(refusal.value))
            older = "'older', topic_id, partition_number, 1, connector, topic"
            connection.execute(f"INSERT INTO {update[1]} SELECT {older} FROM {update[1]}")
            with pytest.raises(Refused, match=r"where ID is the one of \w+, older that wrote last"):
                await run_once(west.bootstrap, sql)
            connection.execute(update[0])
            for sink in (files, sql):
                await run_once(west.bootstrap, sink)
            assert sorted(n for (n,) in connection.execute("SELECT n FROM orders")) == list(range(8))
    rows = [line for file in out.glob("orders/*") for line in file.read_text().splitlines()]
    assert sorted(json.loads(each)["n"] for each in rows) == list(range(8))
