"""Sinks that resume in another cluster at a restore point."""

import json

import pytest

from streamkeep import Admin, Producer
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
