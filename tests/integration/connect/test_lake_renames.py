"""A field that its schema renames keeps its column and its place in the path, also if it is nested."""

import asyncio
import json

import duckdb
import pytest

from streamkeep import Producer
from streamkeep.connect import Refused, testing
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
    """Write a record with a new version of the schema, run a new task, and return the folder's rows.

    With `stop`, the task must fail with these words, and the folder is written again, as it advises.
    """
    topic = await cluster.topic(partitions=1)

    async def deliver(schema, kind, value, stop="", **config):
        data = await asyncio.to_thread(sales.encoded, registry, schema, json.dumps(value), kind)
        async with Producer(cluster.bootstrap) as producer:
            await producer.send(topic, data)
        config |= {"url": str(tmp_path), "schema_registry": registry.url}
        definition = {"name": topic, "connector": "objects", "topics": [topic], "config": config}
        if stop:
            with pytest.raises(Refused, match=f"{stop}.*empty its tables or folders"):
                await testing.run_once(cluster.bootstrap, definition)
            for each in list(tmp_path.rglob("*.parquet")):
                each.unlink()
            await testing.delete(cluster.bootstrap, definition)
        await testing.run_once(cluster.bootstrap, definition)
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


def record(name, *fields):
    """Each field is its name and its aliases, as one letter each."""
    declared = [{"name": it[0], "aliases": list(it[1:]), "type": "long", "default": 0} for it in fields]
    return {"type": "record", "name": name, "fields": declared}


@pytest.mark.parametrize("place", ["top", "member", "array", "map"])
async def test_a_rewritten_folder_keeps_a_renamed_field_apart_from_the_one_that_takes_its_name(
    deliver, place
):
    async def send(fields, value, stop=""):
        inner = record("Part", *fields)
        kind, outer = {
            "array": ({"type": "array", "items": inner}, [value]),
            "map": ({"type": "map", "values": inner}, {"k": value}),
        }.get(place, (inner, value))
        whole = {"type": "record", "name": "Sale", "fields": [{"name": "m", "type": kind}]}
        schema, value = (inner, value) if place == "top" else (whole, {"m": outer})
        return await deliver(schema, "AVRO", value, stop)

    await send(["a"], {"a": 1})
    await send(["ba"], {"b": 2})
    await send(["b", "a"], {"b": 3, "a": 100}, stop="would share the column")
    rows = await send(["cb", "a"], {"c": 4, "a": 200})
    at = {"top": "", "member": "m.", "array": "m[1].", "map": "m['k']."}[place]
    assert rows.select(f"{at}b, {at}a").fetchall() == [(1, 0), (2, 0), (3, 100), (4, 200)]


async def test_a_rewritten_folder_has_the_last_names_of_fields_that_have_swapped_them(deliver):
    await deliver(record("Sale", "a", "b"), "AVRO", {"a": 1, "b": 10})
    await deliver(record("Sale", "a", "cb"), "AVRO", {"a": 2, "c": 20})
    await deliver(record("Sale", "ba", "c"), "AVRO", {"b": 3, "c": 30}, "would share the column")
    rows = await deliver(record("Sale", "b", "ac"), "AVRO", {"b": 4, "a": 40})
    assert rows.select("b, c").fetchall() == [(1, 10), (2, 20), (3, 30), (4, 40)]


@pytest.mark.parametrize("keeps_alias", [True, False])
async def test_a_late_alias_stops_a_folder_that_has_split_the_field(deliver, keeps_alias):
    await deliver(record("Sale", "a"), "AVRO", {"a": 1})
    await deliver(record("Sale", "b"), "AVRO", {"b": 2})
    if keeps_alias:
        rows = await deliver(record("Sale", "ba"), "AVRO", {"b": 4}, "'b' got the alias 'a'")
        assert rows.select("b").fetchall() == [(1,), (2,), (4,)]
    else:
        with pytest.raises(Refused, match="a version without the alias"):
            await deliver(record("Sale", "ba"), "AVRO", {"b": 4})
        rows = await deliver(record("Sale", "b", "c"), "AVRO", {"b": 8, "c": 0})
        assert rows.select("a, b").fetchall() == [(1, None), (None, 2), (None, 4), (None, 8)]
