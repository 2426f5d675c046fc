"""A field that its schema renames keeps its column and its place in the path, also if it is nested."""

import asyncio
import json

import duckdb
import pytest

from streamkeep import Producer
from streamkeep.connect import testing
from tests.integration.connect.test_schemas import registry
from tests.support import sales

__all__ = ["registry"]

DAY = "2024-03-25T10:00:00Z"


def avro(names, earlier):
    total, meta, at, cents = (
        {"name": name, "aliases": [old] if old != name else []}
        for name, old in zip(names, earlier, strict=True)
    )
    line = {"type": "record", "name": "Line", "fields": [cents | {"type": "long"}]}
    inner = {"type": "record", "name": "Meta", "fields": [at | {"type": "string"}]}
    lines = {"name": "lines", "type": {"type": "array", "items": line}}
    return {
        "type": "record",
        "name": "Sale",
        "fields": [total | {"type": "long"}, meta | {"type": inner}, lines],
    }


def protobuf(fields, others=""):
    return sales.compiled_protobuf(f'syntax = "proto3"; message Sale {{ {fields} }} {others}')


@pytest.fixture
async def deliver(cluster, registry, tmp_path):
    """Write a record with a new version of the schema, run a new task, and return the folder's rows."""
    topic = await cluster.topic(partitions=1)

    async def deliver(schema, kind, value, **config):
        data = await asyncio.to_thread(sales.encoded, registry, schema, json.dumps(value), kind)
        async with Producer(cluster.bootstrap) as producer:
            await producer.send(topic, data)
        config |= {"url": str(tmp_path), "schema_registry": registry.url}
        await testing.run_once(
            cluster.bootstrap, {"name": topic, "connector": "objects", "topics": [topic], "config": config}
        )
        return duckdb.sql(f"from read_parquet('{tmp_path}/**/*.parquet', union_by_name = true)").order(
            "_offset"
        )

    return deliver


@pytest.mark.parametrize("kind", ["AVRO", "PROTOBUF"])
async def test_fields_keep_their_columns_through_renames(deliver, tmp_path, kind):
    earlier = None
    for number, suffix in enumerate(("", "_b", "_c"), start=1):
        total, meta, at, cents = names = [each + suffix for each in ("total", "meta", "at", "cents")]
        if kind == "AVRO":
            schema = avro(names, earlier or names)
        else:
            others = f"message Meta {{ string {at} = 1; }} message Line {{ int64 {cents} = 1; }}"
            schema = protobuf(f"int64 {total} = 1; Meta {meta} = 2; repeated Line lines = 3;", others)
        value, earlier = {total: number, meta: {at: DAY}, "lines": [{cents: number}]}, names
        rows = await deliver(schema, kind, value, partition_by=["day(meta.at)"])
    found = rows.select('total, meta."at", lines[1].cents, _record_type').fetchall()
    assert found == [(number, DAY, number, "Sale") for number in (1, 2, 3)]
    assert {each.parent.name for each in tmp_path.rglob("*.parquet")} == {"meta.at_day=2024-03-25"}


async def test_a_reused_protobuf_number_is_no_rename(deliver):
    await deliver(protobuf("int64 id = 1; int64 discount = 2;"), "PROTOBUF", {"id": 1, "discount": 5})
    await deliver(protobuf("int64 id = 1;"), "PROTOBUF", {"id": 2})
    rows = await deliver(protobuf("int64 id = 1; int64 tax = 2;"), "PROTOBUF", {"id": 3, "tax": 7})
    assert rows.select("discount, tax").fetchall() == [(5, None), (None, None), (None, 7)]
