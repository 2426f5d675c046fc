"""A folder that 0.8.0 has written goes on growing with the types that it has."""

import asyncio
import json
import os
import subprocess
import sys
from decimal import Decimal
from uuid import UUID

import duckdb

from streamkeep.blocking import Admin, Producer
from streamkeep.connect import testing
from streamkeep.testing import Cluster
from tests.compat.mixed_cluster import Release

TYPES = "price=decimal(9,2),id=uuid,took=interval,paid=timestamp,who=struct<name: text>"
ID = UUID(int=1)
RUN = """
import asyncio, json, sys
from streamkeep.connect import testing
for definition in json.loads(sys.argv[2]):
    asyncio.run(testing.run_once(sys.argv[1], definition))
"""


def send(cluster, price):
    row = {"price": price, "id": str(ID), "took": "P1M", "paid": "2024-03-25T10:00:00Z", "who": {"name": "A"}}
    with Producer(cluster.bootstrap) as producer:
        producer.send("sales", json.dumps(row | {"n": 1}).encode(), headers={"streamkeep.types": TYPES})


def test_one_query_reads_the_rows_from_before_and_after_the_upgrade(tmp_path):
    settings = {"default": {}, "basic": {"types": "basic"}, "full": {"types": "full"}}
    definitions = [
        {
            "name": name,
            "connector": "objects",
            "topics": ["sales"],
            "config": {"url": str(tmp_path / name), **it},
        }
        for name, it in settings.items()
    ]

    def read(name, columns):
        files = f"read_parquet('{tmp_path / name}/**/*.parquet', union_by_name = true)"
        return duckdb.sql(f"select {columns} from {files} order by _offset").fetchall()

    released, kinds = os.environ | Release("0.8.0", tmp_path).variables, "typeof(columns(*))"
    with Cluster(processes=True) as cluster:
        with Admin(cluster.bootstrap) as admin:
            admin.create_topic("sales", partitions=1)
        send(cluster, "9.99")
        command = [sys.executable, "-c", RUN, cluster.bootstrap, json.dumps(definitions)]
        subprocess.run(command, env=released, cwd=tmp_path, check=True)
        before = {name: read(name, kinds) for name in settings}
        assert not list(tmp_path.glob("*/.columns"))
        for price in ("100.00", "25.50"):
            send(cluster, price)
            for definition in definitions:
                asyncio.run(testing.run_once(cluster.bootstrap, definition))
    assert {name: read(name, kinds) for name in settings} == {name: it * 3 for name, it in before.items()}
    prices = ["9.99", "100.00", "25.50"]
    for name in ("default", "basic"):
        assert read(name, "price, id, took, who") == [(it, str(ID), "P1M", '{"name":"A"}') for it in prices]
    assert read("full", "price, id, took, who") == [(Decimal(it), ID, "P1M", {"name": "A"}) for it in prices]
