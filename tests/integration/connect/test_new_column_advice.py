"""When a file sink stops at a changed type, its advice to continue in a new column works."""

import json
import re
import tomllib

import duckdb
import pytest

from streamkeep.blocking import Producer
from streamkeep.connect import Refused
from streamkeep.connect.testing import run_once
from streamkeep.testing import Cluster

TABLE = [("lsn", b"1"), ("source", b"shop/sales")]


def advised(error, setting):
    return tomllib.loads(re.search(f"`({setting} = .*?)`", str(error.value))[1])[setting]


@pytest.mark.parametrize("headers", [[], TABLE], ids=["events", "table"])
async def test_records_before_the_change_stay_in_the_old_column(tmp_path, headers):
    config = {"url": str(tmp_path)}
    sink = {"name": "lake", "connector": "objects", "topics": ["sales"], "config": config}
    with Cluster(broker_settings={"group_grace_ms": "0"}) as cluster:
        cluster.create_topic("sales")
        with Producer(cluster.bootstrap) as producer:
            for value in (1, 2, 3, 4, 5, "a", "b"):
                types = ("streamkeep.types", b"x=%s,z=integer" % (b"integer", b"text")[type(value) is str])
                producer.send("sales", json.dumps({"x": value, "z": 0}).encode(), headers=[types, *headers])
        with pytest.raises(Refused, match="'x' now has the type text") as error:
            await run_once(cluster.bootstrap, sink)
        sink["transform"] = {"type": "rename", "fields": advised(error, "fields")}
        if headers:
            with pytest.raises(Refused, match="If it is a new column") as error:
                await run_once(cluster.bootstrap, sink)
            config["columns"] = advised(error, "columns")
        await run_once(cluster.bootstrap, sink)
    files = f"read_parquet('{tmp_path}/sales/*.parquet', union_by_name = true)"
    assert duckdb.sql(f"select count(*), sum(x), max(x_2) from {files}").fetchall() == [(7, 15, "b")]


async def test_the_error_is_about_the_record_at_which_the_sink_has_stopped(tmp_path):
    sink = {"name": "lake", "connector": "objects", "topics": ["sales"], "config": {"url": str(tmp_path)}}
    integer, text = ("streamkeep.types", b"x=integer"), ("streamkeep.types", b"x=text")
    with Cluster(broker_settings={"group_grace_ms": "0"}) as cluster:
        cluster.create_topic("sales")
        with Producer(cluster.bootstrap) as producer:
            producer.send("sales", b'{"x":1}', headers=[integer, *TABLE])
            producer.send("sales", b'{"x":"a"}', headers=[text, *TABLE])
            producer.send("sales", b'{"x":"a"}', headers=[text, *TABLE, ("copy", b"0/2")])
        with pytest.raises(Refused, match="'x' now has the type text"):
            await run_once(cluster.bootstrap, sink)
